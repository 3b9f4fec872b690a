"""A relative URL means one database to a worker and to its children."""

import sys

import pytest

from tests.process import shops
from tests.process.shops import WAIT_S

url, shop = shops.url, shops.shop

PROGRAM = """
    from kvorum_client.tasks import worker
    app = kvorum.Tasks(f"file:./data?timeout={60 + random.random()}")
    @app.task(name="first")
    async def first(parent): await second.aenqueue(parent)
    @app.task(name="second")
    def second(parent): os.kill(parent, 15)
    if __name__ == "__main__":
        import sys
        first.enqueue(os.getpid())
        os.makedirs("build")
        os.chdir(sys.argv[2])
        worker.work(app, worker.Settings(start_method=sys.argv[1], concurrency=1), load="shop:app")
"""


@pytest.mark.extended(after=1)
@pytest.mark.parametrize(
    ("method", "directory", "code"), [("fork", "build", 0), ("spawn", "build", 1), ("spawn", ".", 0)]
)
def test_children_open_no_other_database(shop, method, directory, code):
    """A second import would give another directory, so that worker does not start. Other options may differ."""
    shop.write(PROGRAM)

    assert shop.run(sys.executable, "shop.py", method, directory).wait(WAIT_S) == code
    assert ("gives other database" in shop.read()) == bool(code)
    assert not (shop.folder / "build" / "data").exists()
