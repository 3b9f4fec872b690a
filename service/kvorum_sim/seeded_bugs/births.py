"""Bugs in how a cluster is formed, entered and left, and in what counts of a directory that came back."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, edit

BUGS: Final = (
    Bug(
        "genesis record of another directory ignored",
        0,
        "The first pod forms a cluster although the genesis record says that another directory has formed one.",
        (edit("cluster.birth:Birth._form", ("or self._recorded == cluster_id", "or self._recorded")),),
        tests=("sim/test_birth_of_pods.py",),
    ),
    Bug(
        "every listed node votes from the first moment",
        0,
        "The first configuration also counts those as voters that have not answered.",
        (edit("cluster.birth:first_configuration", ("voter=member.node_id in known", "voter=True")),),
        tests=("unit/cluster/test_cluster_birth.py",),
    ),
    Bug(
        "node that voted counts as empty",
        29,
        "A node that has voted in a cluster, and holds none of its entries yet, may enter another one.",
        (edit("consensus.base.standing:Standing.holds_nothing", ("machine.term <= BIRTH_TERM and ", "")),),
        tests=("sim/test_births.py::test_founder_that_voted_forms_no_second_cluster_once_the_other_disks_are_lost",),
    ),
    Bug(
        "identity before log",
        0,
        "A directory says that it belongs to a cluster before its log is durable.",
        (
            edit(
                "consensus.driver.entrance:Entrance._begin",
                ("    self.make_room()\n", "    self.make_room()\n    self._note_cluster(cluster_id)\n"),
            ),
        ),
        kinds=("birth",),
    ),
    Bug(
        "empty node enters a cluster that does not name it",
        28,
        "An empty directory takes the seat of the one before it for its own.",
        (edit("cluster.birth:Birth.invited", ("or seat.incarnation != standing.incarnation", "")),),
        kinds=("birth", "lost disk"),
    ),
    Bug(
        "node stays in a cluster that nobody can lead",
        0,
        "A node without a vote follows the founder into the next cluster only if that one's log begins later.",
        (
            edit(
                "cluster.birth:Birth.invited",
                (
                    "or formed_by(members.cluster_id) == incarnation",
                    "or first_index_of(members.cluster_id) > first_index_of(standing.cluster_id)",
                ),
                ("or (report is not None and report.has_data)", ""),
            ),
        ),
        tests=("sim/test_births.py::test_node_in_a_cluster_without_a_majority_follows_its_founder_into_the_next",),
    ),
    Bug(
        "only voter leads at once",
        0,
        "A node whose log names no other voter leads without asking whether others have joined since.",
        (edit("cluster.sole_voter:SoleVoter.must_listen", ("not standing.is_sole_voter", "True")),),
        tests=("sim/test_restored_disks.py",),
    ),
    Bug(
        "empty node calls only its list of nodes",
        0,
        "A node that lost its disk never reaches a leader that joined after its list of nodes was written.",
        (edit("cluster.peers:Peers._dial", ("self._hosts if standing.holds_nothing else None", "None")),),
        tests=("sim/test_member_changes.py",),
    ),
    Bug(
        "empty directory votes at once",
        28,
        "The leader gives a voter's seat to an empty directory without making it a learner first.",
        (edit("cluster.seats:_step", ("replace(member, voter=False, incarnation=", "replace(member, incarnation=")),),
        kinds=("lost disk", "birth"),
        tests=("unit/cluster/test_cluster_seats.py",),
    ),
    Bug(
        "seat taken from a directory that is there",
        74,
        "An empty directory takes the seat of one that was heard a moment ago.",
        (edit("cluster.seats:_step", ("(not member.incarnation or peer.predecessor_silent)", "True")),),
        tests=("unit/cluster/test_cluster_seats.py",),
    ),
    Bug(
        "restored directory votes at once",
        29,
        "A directory that was restored from an older copy votes, although it has forgotten what it promised.",
        (
            edit("consensus.driver.manager:ConsensusManager._transmit", ("(standing.doubted and", "(False and")),
            edit(
                "consensus.driver.manager:ConsensusManager.message_received",
                ("if self._standing.doubted and", "if False and"),
            ),
            edit("cluster.peers:Peers._pass_on", ("(peer not in self.promises.doubted or", "(True or")),
        ),
        tests=("sim/test_restored_disks.py",),
    ),
    Bug(
        "restored directory never catches up",
        0,
        "The leader goes on from what a restored directory had acknowledged, also once it is a learner.",
        (edit("raft.followers:Followers._adopt_configuration", ("progress in voted and not member.voter", "False")),),
        kinds=("restored disk",),
    ),
    Bug(
        "unconfirmed membership takes a node out",
        44,
        "A node leaves because one peer's committed membership, which may be an old one, has no seat for it.",
        (
            edit(
                "cluster.cluster:Cluster._confirmed_members",
                ("refusal = await confirm(consensus.reads, consensus.clock, ANSWER_S)", "refusal = None"),
            ),
            edit("cluster.cluster:Cluster._find_out", (" or standing.knows_newer(members.index)", "")),
        ),
        tests=("sim/test_member_changes.py::test_member_that_hears_only_a_peer_with_an_old_membership_stays",),
    ),
    Bug(
        "refusal taken for a removal",
        0,
        "A node leaves for good because somebody who answers in a peer's place says that it was removed.",
        (
            edit(
                "cluster.peers:Peers.turned_away",
                (
                    "    self._refusals[peer] = reason, self._consensus.clock()\n",
                    (
                        '    self._refusals[peer] = reason, self._consensus.clock()\n    if "removed" in reason:\n'
                        "        self._consensus.leave(Configuration(()))\n"
                    ),
                ),
            ),
        ),
        kinds=("forged refusal",),
    ),
    Bug(
        "directory starts anywhere",
        0,
        "A copy of a data directory starts at another endpoint and speaks for the node it was copied from.",
        (
            edit(
                "cluster.place:_check_seat",
                ("elif not same_endpoint(", "elif False and not same_endpoint("),
            ),
        ),
        kinds=("moved directory",),
    ),
    Bug(
        "restored clusters share their versions",
        0,
        "Two clusters restored from one file go on at the same version, and take each other's transactions.",
        (edit("core.life:first_index", ("+ draw(RANDOM_PART)", "")),),
        kinds=("birth from a snapshot",),
    ),
)
