"""What the nodes say when all of them are asked, and what of it keeps calls from being served. Pure."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from kvorum_client._base.times import MEMBER_GONE_S

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum_client.results import NodeStatus

HEARD_MS: Final = int(MEMBER_GONE_S * 1000)


@dataclass(frozen=True, slots=True)
class Survey:
    """The answers of one round."""

    at: float
    """When it was complete, on the loop's clock."""
    answers: tuple[NodeStatus, ...]
    silent: tuple[str, ...]
    """Endpoints given to the client that did not answer, or could not be reached just before."""
    complete: bool
    """Whether nothing is open about any node; one that was slow a moment ago is left in peace."""
    refusal: str | None = None
    """That a node has refused the client's certificate, or is at its limit of connections."""

    @property
    def fault(self) -> str | None:
        """
        Why the cluster serves nobody, such as ``no quorum: 1 of 3 nodes answers; b:9090 and c:9090 do not``.

        None if a quorum is there and has a leader. A member that this client cannot reach counts as there if another
        one has heard it: the client may stand outside of the cluster's network.
        """
        if not self.answers:
            return self.refusal or (f"no node answers: {_listed(self.silent)}" if self.complete else None)
        voters = [member for member in max(self.answers, key=knowledge).members if member.voter]
        answered = {status.node_id for status in self.answers}
        heard = answered | {
            member.node_id
            for status in self.answers
            for member in status.members
            if member.last_contact_ms is not None and member.last_contact_ms < HEARD_MS
        }
        if 2 * sum(voter.node_id in heard for voter in voters) <= len(voters) and voters:
            fault = "no quorum"
        elif not any(status.leader_endpoint for status in self.answers):
            fault = "no leader"
        else:
            return None
        missing = [
            voter.kv_endpoint
            for voter in voters
            if voter.node_id not in heard or (voter.node_id not in answered and voter.kv_endpoint in self.silent)
        ]
        there, total = len(voters) - len(missing), len(voters)
        if not voters:  # they have not formed a cluster yet
            missing, there, total = [*self.silent], len(self.answers), len(self.answers) + len(self.silent)
        text = f"{fault}: {there} of {total} nodes {'answers' if there == 1 else 'answer'}"
        if missing:
            text += f"; {_listed(missing)} {'does' if len(missing) == 1 else 'do'} not"
        return text + self._full_disks()

    def _full_disks(self) -> str:
        """Continues a fault; empty if no node has said that it is full."""
        full = sorted({f"node {status.node_id}" for status in self.answers if status.sickness == "full"})
        return f"; no disk space or no inodes are left on {_listed(full)}" if full else ""


def knowledge(status: NodeStatus) -> tuple[int, int]:
    """Orders nodes by how much they have seen: the one that has seen most knows the members best."""
    return status.term, status.commit_index


def _listed(names: Sequence[str]) -> str:
    return " and ".join(filter(None, (", ".join(names[:-1]), names[-1])))
