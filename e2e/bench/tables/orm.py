"""The same calls with SQLAlchemy's ORM. Each has a session and a transaction of its own."""

from collections.abc import Callable
from datetime import datetime
from typing import Any, Final

from pydantic import TypeAdapter
from sqlalchemy import DateTime, Index, Text, TypeDecorator, create_engine, delete, event, func, select, text
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, sessionmaker

from bench.tables.records import Fields, Line

LINES: Final = TypeAdapter(list[Line])


class _Lines(TypeDecorator):
    """pydantic converts the lines, so that both sides give typed records."""

    impl, cache_ok = Text, True

    def process_bind_param(self, value: Any, _: object) -> str:
        return LINES.dump_json(value).decode()

    def process_result_value(self, value: Any, _: object) -> list[Line]:
        return LINES.validate_json(value)


class _Base(DeclarativeBase):
    pass


class Row(_Base):
    """An `Order`, with the same two indexes."""

    __tablename__ = "orders"
    __table_args__ = (Index("by_customer", "customer", "at"),)

    id: Mapped[int] = mapped_column(primary_key=True, autoincrement=False)
    number: Mapped[str] = mapped_column(unique=True)
    customer: Mapped[str]
    at: Mapped[datetime] = mapped_column(DateTime(timezone=True))
    state: Mapped[str]
    lines: Mapped[list[Line]] = mapped_column(_Lines)


class _TenantsBase(DeclarativeBase):
    """Keeps its table out of `Orm.prepare`."""


class TenantRow(_TenantsBase):
    """An `Order` with a key of two fields, and one index."""

    __tablename__ = "tenants"
    __table_args__ = (Index("tenants_by_time", "customer", "at"),)

    customer: Mapped[str] = mapped_column(primary_key=True)
    id: Mapped[int] = mapped_column(primary_key=True, autoincrement=False)
    number: Mapped[str]
    at: Mapped[datetime] = mapped_column(DateTime(timezone=True))
    state: Mapped[str]
    lines: Mapped[list[Line]] = mapped_column(_Lines)


def _make_durable(connection: Any, _: object) -> None:
    cursor = connection.cursor()
    cursor.execute("PRAGMA journal_mode=WAL")
    cursor.execute("PRAGMA synchronous=FULL")
    cursor.close()


class Orm:
    """With asyncio, the same code runs in `AsyncSession.run_sync`, as the methods of that class do."""

    def __init__(self, url: str, *, is_async: bool) -> None:
        self._is_async = is_async
        self._engine: Any = create_async_engine(url) if is_async else create_engine(url)
        self._sessions: Any = (async_sessionmaker if is_async else sessionmaker)(self._engine, expire_on_commit=False)
        if url.startswith("sqlite"):
            event.listen(self._engine.sync_engine if is_async else self._engine, "connect", _make_durable)

    def _do(self, work: Callable[[Session], object]) -> Any:
        if self._is_async:
            return self._do_async(work)
        with self._sessions.begin() as session:
            return work(session)

    async def _do_async(self, work: Callable[[Session], object]) -> Any:
        async with self._sessions.begin() as session:
            return await session.run_sync(work)

    def _all(self, query: Any) -> Any:
        return self._do(lambda session: session.scalars(query).all())

    def _one(self, query: Any) -> Any:
        return self._do(lambda session: session.scalar(query))

    def _execute(self, statement: str) -> Any:
        return self._do(lambda session: session.execute(text(statement)).close())

    def prepare(self) -> Any:
        """Make the table, if it is missing."""
        return self._do(lambda session: Row.metadata.create_all(session.connection()))

    def load(self, orders: list[Fields]) -> Any:
        """Store new records in one commit."""
        return self._do(lambda session: session.add_all([Row(**order) for order in orders]))

    def load_tenants(self, original: list[Fields], names: list[str]) -> Any:
        """Make a second table, with a key of two fields. Each name gets a copy of the original records."""
        copy = text(
            "INSERT INTO tenants (customer, id, number, at, state, lines) "
            "SELECT :name, id, number, at, state, lines FROM original"
        )

        def load(session: Session) -> None:
            TenantRow.metadata.create_all(session.connection())
            session.add_all([TenantRow(**order) for order in original])
            session.flush()
            session.execute(text("CREATE TEMPORARY TABLE original AS SELECT * FROM tenants"))
            session.execute(copy, [{"name": name} for name in names])

        return self._do(load)

    def analyze(self) -> Any:
        """Give the planner its statistics."""
        return self._execute("ANALYZE")

    def get(self, key: int) -> Any:
        """One record."""
        return self._do(lambda session: session.get(Row, key))

    def get_many(self, keys: list[int]) -> Any:
        """The records of ascending keys."""
        return self._all(select(Row).where(Row.id.in_(keys)).order_by(Row.id))

    def unique(self, number: str) -> Any:
        """The record with this number."""
        return self._one(select(Row).where(Row.number == number))

    def page(self, customer: str, limit: int) -> Any:
        """The newest records of a customer."""
        return self._all(select(Row).where(Row.customer == customer).order_by(Row.at.desc()).limit(limit))

    def tenant_page(self, name: str, limit: int) -> Any:
        """A tenant's records with the highest ids."""
        return self._all(select(TenantRow).where(TenantRow.customer == name).order_by(TenantRow.id.desc()).limit(limit))

    def items(self, end: str) -> Any:
        """Iterate over the records of the tenants before this one, and add up their ids."""
        query = select(TenantRow).where(TenantRow.customer < end).order_by(TenantRow.customer, TenantRow.id)
        return self._do(lambda session: sum(row.id for row in session.scalars(query.execution_options(yield_per=1000))))

    def delete_range(self, end: str) -> Any:
        """Delete the records of the tenants before this one; how many existed."""
        return self._do(lambda session: session.execute(delete(TenantRow).where(TenantRow.customer < end)).rowcount)

    def count_tenants(self) -> Any:
        """The number of all tenants' records."""
        return self._one(select(func.count()).select_from(TenantRow))

    def scan(self, first: int, limit: int) -> Any:
        """The records from a key on."""
        return self._all(select(Row).where(Row.id >= first).order_by(Row.id).limit(limit))

    def count(self, customer: str) -> Any:
        """The number of a customer's records."""
        return self._one(select(func.count()).where(Row.customer == customer))

    def count_all(self) -> Any:
        """The number of records."""
        return self._one(select(func.count()).select_from(Row))

    def put(self, order: Fields) -> Any:
        """Replace a record."""

        def merge(session: Session) -> None:
            session.merge(Row(**order))

        return self._do(merge)

    def update(self, key: int, state: str) -> Any:
        """Change one field, and give the record."""

        def change(session: Session) -> Row:
            row = session.get_one(Row, key, with_for_update=True)
            row.state = state
            return row

        return self._do(change)

    def change_ten(self, states: dict[int, str]) -> Any:
        """Read the records of ascending keys, and give each its new state, in one transaction. Give them."""

        def change(session: Session) -> list[Row]:
            rows = [*session.scalars(select(Row).where(Row.id.in_(states)).order_by(Row.id).with_for_update())]
            for row in rows:
                row.state = states[row.id]
            return rows

        return self._do(change)

    def insert(self, order: Fields) -> Any:
        """Store a new record."""
        return self._do(lambda session: session.add(Row(**order)))

    def delete(self, key: int) -> Any:
        """Delete a record; whether it existed."""
        return self._do(lambda session: session.execute(delete(Row).where(Row.id == key)).rowcount == 1)

    def delete_many(self, keys: list[int]) -> Any:
        """Delete records in one commit; how many existed."""
        return self._do(lambda session: session.execute(delete(Row).where(Row.id.in_(keys))).rowcount)

    def fill(self) -> Any:
        """Add an index of the states."""
        return self._execute("CREATE INDEX by_state ON orders (state, at)")

    def count_state(self, state: str) -> Any:
        """The number of records in a state."""
        return self._one(select(func.count()).where(Row.state == state))

    def close(self) -> Any:
        """End the connections."""
        return self._engine.dispose()
