"""Bugs in the state machine: determinism, conflicts, sessions, retention."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, edit

BUGS: Final = (
    Bug(
        "conflicts inside a group missed",
        73,
        "The conflict check does not see what earlier entries of the same group have written.",
        (
            edit("statemachine.commits.conflicts:Overlay.newest", ("return self._newest", "return {}")),
            edit("statemachine.commits.conflicts:Overlay.changes", ("return self._changes", "return Changes()")),
        ),
    ),
    Bug(
        "conflict window one short",
        73,
        "A write right behind the read version is no conflict.",
        (
            edit(
                "statemachine.commits.conflicts:ConflictCheck._keys_written",
                ("self._last_commit_version <= read_version", "self._last_commit_version <= read_version + 1"),
                ("row_version(row) > read_version", "row_version(row) > read_version + 1"),
                ("newest.get(key, 0) > read_version", "newest.get(key, 0) > read_version + 1"),
            ),
        ),
    ),
    Bug(
        "read versions below the watermark pass",
        73,
        "A commit that read before the history kept is checked against what the sweep has left.",
        (
            edit(
                "statemachine.commits.conflicts:ConflictCheck.refusal",
                ("if read_version < self.low_watermark:", "if False:"),
            ),
        ),
        tests=("unit/statemachine/test_conflict_rule.py",),
    ),
    Bug(
        "work of a commit by what the node remembers",
        0,
        "A restarted node counts the writes behind a read version from its start on, and passes what others refuse.",
        (
            edit(
                "statemachine.reads.recent:RecentChanges.reach",
                ("if version >= self.above or self.size > RECENT_BYTES_MAX:", "if True:"),
            ),
        ),
        tests=("unit/statemachine/test_bounded_work.py",),
    ),
    Bug(
        "ranges compared without a bound",
        0,
        "A commit that has read ranges is compared with all changes since its read version, however many they are.",
        (
            edit(
                "statemachine.commits.conflicts:ConflictCheck.refusal",
                ("cluster_version >= BOUNDED_WORK and", "False and"),
            ),
        ),
        tests=("unit/statemachine/test_bounded_work.py",),
    ),
    Bug(
        "families of a group not counted",
        0,
        "Column families that earlier entries of the same group have created do not count for the limit.",
        (edit("statemachine.rows.families:FamilyCatalogue.refusal", (" - len(staged)", "")),),
        tests=("unit/statemachine/test_bounded_work.py",),
    ),
    Bug(
        "prepared group taken for another",
        0,
        "A leader writes the group that it has prepared, although other entries were committed in its place.",
        (edit("statemachine.executor:KvStoreExecutor.apply", ("entries[: len(prepared)] == prepared", "True")),),
        tests=("unit/statemachine/test_prepare.py",),
    ),
    Bug(
        "retries applied again",
        67,
        "A request whose first reply was lost takes effect a second time.",
        (
            edit(
                "statemachine.commits.group:ApplyGroup.stage_other",
                ("if known is not None:", "if False:"),
            ),
        ),
    ),
    Bug(
        "sessions in memory only",
        69,
        "Which requests were applied is not written to the store, so a restarted node applies retries again.",
        (
            edit(
                "statemachine.sessions.sessions:Sessions._stage_uses",
                ("self._batch.put(USES_PREFIX", "(lambda *_: None)(USES_PREFIX"),
            ),
            edit(
                "statemachine.sessions.sessions:Sessions._put_session",
                ("self._batch.put(SESSION_PREFIX", "(lambda *_: None)(SESSION_PREFIX"),
                ("self._batch.put(RING_PREFIX", "(lambda *_: None)(RING_PREFIX"),
            ),
        ),
        tests=("unit/statemachine/test_sessions.py",),
    ),
    Bug(
        "journal of sessions cut too far",
        69,
        "The journal is cut behind the first session whose rows are written, not before the oldest that is behind.",
        (
            edit(
                "statemachine.sessions.sessions:Sessions._catch_up",
                ("self._cut = len(journal) if current else cut", "self._cut = len(journal)"),
            ),
        ),
        tests=("unit/statemachine/test_journal.py",),
    ),
    Bug(
        "journal of sessions not replayed",
        69,
        "A start reads the rows of sessions, but not the uses since they were written.",
        (
            edit(
                "statemachine.sessions.journal:Replay.run",
                ("        index = int.from_bytes(", "        break\n        index = int.from_bytes("),
            ),
        ),
        tests=("unit/statemachine/test_journal.py",),
    ),
    Bug(
        "forgotten session comes back",
        69,
        "The end of a session is not in the journal, which still holds its uses: after a start it is there again.",
        (
            edit(
                "statemachine.sessions.sessions:Sessions._forget_oldest",
                (
                    "if used is not None or (self._journal and session.last_index >= self._journal[0].first):",
                    "if False:",
                ),
            ),
        ),
        tests=("unit/statemachine/test_journal.py",),
    ),
    Bug(
        "uses replayed twice",
        69,
        "A replay does not pass over the uses that the rows of a session have already.",
        (edit("statemachine.sessions.journal:Replay._take", ("if use.entry <= covered:", "if False:")),),
        tests=("unit/statemachine/test_journal.py",),
    ),
    Bug(
        "retry taken for new on the short way",
        67,
        "A plain set with an identity is not looked for among the outcomes of its session.",
        (
            edit(
                "statemachine.sessions.sessions:Sessions.note_set",
                ("request_id <= outcomes.highest and outcomes.get(request_id)", "False"),
            ),
        ),
        tests=("unit/statemachine/test_sessions.py",),
    ),
    Bug(
        "outcome kept in the wrong slot",
        69,
        "A session that keeps as many outcomes as it may overwrites another one than the oldest.",
        (
            edit(
                "statemachine.sessions.journal:Session.note",
                (
                    "begin = recorded % OUTCOMES_KEPT * SLOT_BYTES",
                    "begin = (recorded + 1) % OUTCOMES_KEPT * SLOT_BYTES",
                ),
            ),
        ),
        tests=("unit/statemachine/test_journal.py",),
    ),
    Bug(
        "apply depends on the grouping",
        70,
        "Versionstamps count the changes of the group, and nodes group the same entries differently.",
        (
            edit(
                "statemachine.commits.group:ApplyGroup._effect_of",
                ("ordinal = len(effect.keys) + len(effect.values)", "ordinal = len(self._changes)"),
            ),
        ),
    ),
    Bug(
        "parts of a commit become visible",
        71,
        "Each mutation of a commit is written by itself, and others are served in between.",
        (
            edit(
                "statemachine.commits.group:ApplyGroup._put_rows",
                ("islice(left, SLICE_WORK)", "islice(left, 1)"),
                (
                    "        if len(some) == SLICE_WORK:\n",
                    (
                        "        self._engine.write(self._batch)\n"
                        "        self._batch = self._engine.batch()\n"
                        "        self._put = self._batch.put\n"
                        "        if True:\n"
                    ),
                ),
            ),
        ),
    ),
    Bug(
        "sweep drops the newest row",
        73,
        "The sweep removes the newest row of a key at the watermark, a value like a tombstone.",
        (edit("statemachine.upkeep.sweep:_settle", ("if not garbage.holds(newest):", "if False:")),),
        tests=("unit/statemachine/test_hash_and_sweep.py",),
    ),
    Bug(
        "tombstone swept over a newer value",
        73,
        "With an old tombstone the sweep removes the current row of its key, whatever it holds by now.",
        (
            edit(
                "statemachine.upkeep.sweep:_settle",
                (
                    "if row is None or row[:ROW_HEAD_BYTES] != TOMBSTONE + newest[-HISTORY_SUFFIX_BYTES + 1 : -1]:",
                    "if row is None:",
                ),
            ),
        ),
        tests=("unit/statemachine/test_hash_and_sweep.py",),
    ),
    Bug(
        "tombstone dropped early",
        73,
        "The sweep takes tombstones above the watermark as well.",
        (
            edit(
                "statemachine.upkeep.sweep:_sweep_slice",
                (
                    "is_old = key[_VERSION] <= watermark",
                    "is_old = key[_VERSION] <= watermark or key[-1:] == KIND_DELETE",
                ),
            ),
        ),
        tests=("unit/statemachine/test_hash_and_sweep.py",),
    ),
    Bug(
        "entry applied twice",
        66,
        "A group that repeats entries already applied is applied again.",
        (
            edit(
                "statemachine.executor:KvStoreExecutor._check_sequence",
                ("if first != self.applied_index + 1 or", "if"),
            ),
            edit(
                "statemachine.executor:KvStoreExecutor._check_still_next",
                ("if entries[0].index != self.applied_index + 1:", "if False:"),
            ),
        ),
        tests=("unit/statemachine/test_apply.py",),
    ),
)
