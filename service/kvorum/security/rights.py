"""
What one user may do, ready to be asked for every request.

`Rights` is made once for a user, and all its connections share it. A connection without limits has None in its place,
so a cluster that is not closed pays nothing, and an administrator pays nothing.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.operations import DEFAULT_FAMILY, DEFAULT_FAMILY_NAME
from kvorum.security.accounts import ANONYMOUS, Right
from kvorum_idl.values import BEHIND_ALL

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from kvorum.security.accounts import Grant


class Spans:
    """Parts of a family: ranges that neither overlap nor touch, in ascending order."""

    __slots__ = ("begins", "ends")

    def __init__(self, ranges: Iterable[tuple[bytes, bytes | None]]) -> None:
        self.begins: list[bytes] = []
        self.ends: list[bytes | None] = []
        """None: no bound; only the last one can have none."""
        for begin, end in sorted(ranges, key=lambda each: each[0]):
            if end is not None and begin >= end:
                continue
            if self.begins and ((last := self.ends[-1]) is None or begin <= last):
                if last is not None and (end is None or end > last):
                    self.ends[-1] = end
            else:
                self.begins.append(begin)
                self.ends.append(end)

    def hold(self, begin: bytes, end: bytes | None) -> bool:
        """Whether all keys with begin <= key < end lie in one of the ranges; an empty range always does."""
        if end is not None and begin >= end:
            return True
        place = bisect_right(self.begins, begin) - 1
        if place < 0:
            return False
        last = self.ends[place]
        return last is None or (end is not None and end <= last)

    def touching(self, *keys: bytes | None) -> Iterator[tuple[bytes, bytes | None]]:
        """The ranges that contain one of these keys, or end there."""
        for key in keys:
            if key is not None and (place := bisect_right(self.begins, key) - 1) >= 0:
                end = self.ends[place]
                if end is None or key <= end:
                    yield self.begins[place], end


NOTHING: Final = Spans(())


class Rights:
    """The rights of one user that has limits."""

    def __init__(self, user: str, grants: Iterable[Grant], blocked: Refusal | None = None) -> None:
        """
        Sort what was granted.

        Args:
            user: Name of the account, for the texts of refusals.
            grants: Of the user, of its roles, and of `ANONYMOUS`.
            blocked: Answers everything that needs a right, whatever was granted.
        """
        self.user = user
        self._compared: tuple[Rights, bool] | None = None
        """With which other rights `covers` was asked last, and what it said: all connections of a user ask the same."""
        self._blocked = blocked
        grants = tuple(grants)
        self.is_stranger = user == ANONYMOUS and not grants
        """Whether nobody knows who this is, and nothing is allowed to everybody."""
        if blocked is not None:
            grants = ()
        self._subspaces = {grant.begin for grant in grants if grant.begin and grant.end == grant.begin + BEHIND_ALL}
        """The prefixes of the granted subspaces, whatever the right and the family."""
        self._everywhere: dict[str, Spans] = {}
        """By right: what is granted in all families."""
        self._spans: dict[str, dict[bytes, Spans]] = {}
        """
        By right and family: what is granted there, joined with the ranges of `_everywhere` that touch it.

        So an allowed range lies wholly in one of the two, and no family needs a copy of all of `_everywhere`.
        """
        for right in (Right.READ, Right.WRITE):
            self._sort(right, [grant for grant in grants if grant.right == right])

    def _sort(self, right: str, grants: list[Grant]) -> None:
        """Take in the grants of one right."""
        common = [(grant.begin, grant.end) for grant in grants if grant.family is None]
        everywhere = self._everywhere[right] = Spans(common)
        ranges = {DEFAULT_FAMILY: common}  # most requests name this family, and need one lookup only
        for grant in grants:
            if grant.family is not None:
                own = grant.begin, grant.end
                ranges.setdefault(grant.family, []).extend((own, *everywhere.touching(*own)))
        self._spans[right] = {family: Spans(each) for family, each in ranges.items()}
        self._spans[right][DEFAULT_FAMILY_NAME] = self._spans[right][DEFAULT_FAMILY]

    def key(self, right: str, family: bytes, key: bytes) -> Refusal | None:
        """Why a key may not be read or written; None if it may."""
        spans = self._spans[right].get(family) or self._everywhere[right]
        place = bisect_right(spans.begins, key) - 1
        if place >= 0 and ((end := spans.ends[place]) is None or key < end):
            return None
        return self.range(right, family, key, key + b"\0")

    def range(self, right: str, family: bytes, begin: bytes, end: bytes | None) -> Refusal | None:
        """Why begin <= key < end may not be read or written as a whole; None if it may."""
        if self._spans[right].get(family, NOTHING).hold(begin, end) or self._everywhere[right].hold(begin, end):
            return None
        return self._refusal(right, family)

    def cut_end(self, right: str, family: bytes, begin: bytes, end: bytes | None) -> bytes | None:
        """
        The end of a range, cut to the grant if the range is that of a granted subspace.

        FoundationDB's libraries end a subspace at its prefix plus ff, or at the next prefix (strinc). Any other range
        keeps its end, and so does a range that is allowed as a whole.
        """
        bound = (end or b"").removesuffix(b"\0")  # end_or_equal has added this byte
        if not bound or not bound[-1]:
            return end
        prefix = bound[:-1] if bound.endswith(b"\xff") else bound[:-1] + bytes((bound[-1] - 1,))
        cut = prefix + BEHIND_ALL
        if prefix not in self._subspaces or not prefix <= begin < cut or self.range(right, family, prefix, cut):
            return end
        return cut if self.range(right, family, begin, end) else end

    def granted(self, right: str, family: bytes) -> list[tuple[bytes, bytes | None]]:
        """The ranges of a family that may be read, or written, in order."""
        parts = (self._spans[right].get(family, NOTHING), self._everywhere[right])
        joined = Spans(span for part in parts for span in zip(part.begins, part.ends, strict=True))
        return list(zip(joined.begins, joined.ends, strict=True))

    def some(self, *rights: str) -> Refusal | None:
        """Why something is refused that needs one of these rights, anywhere."""
        if any(spans.begins for right in rights for spans in self._spans[right].values()):
            return None
        return self._refusal(rights[0])

    def admin(self) -> Refusal | None:
        """Refuse what only administrators may do. They have no limits, and so no `Rights`: this is somebody else."""
        return self._refusal(Right.ADMIN)

    def covers(self, other: Rights) -> bool:
        """Whether everything that the other rights allow is allowed here too."""
        if self._compared is None or self._compared[0] is not other:
            other._compared = None  # else each would keep the one before it
            self._compared = other, self._holds_all_of(other)
        return self._compared[1]

    def _holds_all_of(self, other: Rights) -> bool:
        for right, known in other._spans.items():
            common = other._everywhere[right]
            if not all(map(self._everywhere[right].hold, common.begins, common.ends)):
                return False
            for family, spans in known.items():
                if any(self.range(right, family, *each) for each in zip(spans.begins, spans.ends, strict=True)):
                    return False
        return True

    def _refusal(self, right: str, family: bytes | None = None) -> Refusal:
        if self._blocked is not None:
            return self._blocked
        where = "" if right == Right.ADMIN else " SUBSPACE (for raw keys, write --prefix PREFIX in place of SUBSPACE)"
        what = "this is for administrators" if right == Right.ADMIN else f"this needs the right to {right}"
        if family is not None:
            name = (family or DEFAULT_FAMILY_NAME).decode(errors="replace")
            what += f" all the keys that it names, in family {name!r}"
        if self.user == ANONYMOUS:
            text = (
                f"{what}, and this connection has not said who it is: connect with the token or certificate of a user "
                "(?token_file=FILE in a URL, or KVORUM_TOKEN_FILE). "
                "An administrator makes a user with kvorum user add NAME, and gives the right with "
                f"kvorum grant NAME {right}{where}"
            )
            if right != Right.ADMIN:
                text += ". A client that cannot log in has the rights of the user anonymous (docs/thrift.md)"
            return Refusal(ErrorCode.UNAUTHENTICATED, text)
        text = f"{what}, which {self.user} does not have; an administrator gives it: kvorum grant {self.user} {right}"
        return Refusal(ErrorCode.PERMISSION_DENIED, text + where)
