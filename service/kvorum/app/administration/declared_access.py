"""
Applies the file of ``[access] file``, and tells whether access is as it was asked for.

Nodes see a change of the file at different times. So each applies a declaration once, when it is new to it: a node that
still has the former one undoes nothing, even if it becomes the leader. Only a difference that lasts is settled by the
leader's file.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING, Final

import structlog

from kvorum.config.exposure import takes_unproven_peers
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.kubernetes.ca_copies import CaCopies
from kvorum.kubernetes.credentials import CredentialsApi, Follower
from kvorum.observe.metrics import gauge
from kvorum.security.declared import read_declared, reconciled

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from kvorum.app.administration.access import AccessAdministration
    from kvorum.config.settings import Settings
    from kvorum.observe.metrics import Metric
    from kvorum.security.declared import Declared

LOOK_S: Final = 1.0
APPLY_S: Final = 10.0

SETTLE_S: Final = 180.0
"""Longer than Kubernetes takes to bring a ConfigMap to all pods."""

log = structlog.get_logger("kvorum.audit")


class DeclaredAccess(Follower):
    """Follows the file, if there is one, until `stop`."""

    def __init__(self, settings: Settings, administration: AccessAdministration, leads: Callable[[], bool]) -> None:
        super().__init__(None)
        self._file = None if settings.access.file is None else Path(settings.access.file)
        self._form_closed = settings.cluster.form_closed
        self._may_close = not takes_unproven_peers(settings)
        self._administration = administration
        self._leads = leads
        self._applied: tuple[Declared, list[str]] | None = None
        """What this node has seen in force last, with what could not be applied of it."""
        self._agreed_at = 0.0
        self._too_large: tuple[Declared, list[str]] | None = None
        self._problems: list[str] = []
        self._warned = False
        self._copies = None
        if settings.pod is not None and settings.discovery.api and settings.tls.ca_file is not None:
            api = CredentialsApi(settings.pod.namespace)
            self._copies = CaCopies(api, Path(settings.tls.ca_file), self._config_maps)

    async def stop(self) -> None:
        """End."""
        await super().stop()
        if self._copies is not None:
            await self._copies.stop()

    def status(self) -> dict[str, object]:
        """For ``/status``; `closed` is None while this node cannot know it."""
        closed = self._administration.closed()
        known = closed or self._administration.is_current()
        return {
            "closed": closed if known else None,
            "closed_wanted": self._wants_closed(),
            "may_close": self._may_close,
            "problems": self._all(),
        }

    def metrics(self) -> Iterable[Metric]:
        """The same for Prometheus."""
        yield gauge(
            "kvorum_access_closed",
            "1 if requests need permissions, as far as this node has applied the log.",
            int(self._administration.closed()),
        )
        yield gauge(
            "kvorum_access_closed_wanted",
            "1 if `cluster.form_closed` or the declaration of users asks for a closed cluster.",
            int(self._wants_closed()),
        )
        yield gauge(
            "kvorum_access_problems",
            "Parts of the declaration of users that cannot be applied. `kvorum status` names them.",
            len(self._all()),
        )

    def _all(self) -> list[str]:
        return [*self._problems, *(self._copies.problems if self._copies is not None else ())]

    def _wants_closed(self) -> bool:
        declared = self._administration.declared
        return self._form_closed or (declared is not None and declared.closed)

    def _config_maps(self) -> tuple[str, ...]:
        declared = self._administration.declared
        return declared.ca_config_maps if declared is not None and self._leads() else ()

    async def _run(self) -> None:
        while self._file is not None or self._form_closed:
            problems = [] if self._file is None else await self._follow(self._file)
            for problem in problems:
                if problem not in self._problems:
                    log.warning("declared access is not applied", problem=problem)
            self._problems = problems
            exposed = self._wants_closed() and self.status()["closed"] is False
            if exposed and not self._warned:
                log.warning(
                    "the cluster is OPEN although the settings ask for a closed one: everybody may do everything",
                    remedy="give its programs rights, then kvorum access close (Helm: access.closeExisting=true)",
                )
            self._warned = exposed
            await asyncio.sleep(LOOK_S)

    async def _follow(self, file: Path) -> list[str]:
        """Look at the file and apply what is due; returns the problems."""
        administration, now = self._administration, asyncio.get_running_loop().time()
        try:
            administration.declared = declared = await asyncio.to_thread(read_declared, file)
        except ValueError as problem:
            return [str(problem)]
        if self._too_large is not None and self._too_large[0] == declared:
            return self._too_large[1]
        if not administration.is_current():
            return list(declared.unread.values())
        known = administration.known()
        change, problems = reconciled(declared, known)
        if change.accounts or change.closed != known.closed:
            if self._applied == (declared, problems):
                if now - self._agreed_at < SETTLE_S:
                    return problems
                if not self._leads():
                    return [*problems, f"{file} differs from what is in force: give all nodes the same file"]
            outcome = await administration.change(lambda known: reconciled(declared, known)[0], APPLY_S)
            if isinstance(outcome, Refusal):
                if outcome.code == ErrorCode.TOO_LARGE:  # each attempt would be an entry of the log
                    self._too_large = declared, [*problems, f"{file}: {outcome.text}"]
                    return self._too_large[1]
                return [*problems, f"{file} is not applied yet: {outcome.text}"]
            log.info("declared access is applied", changed=sorted(change.accounts), closed=change.closed)
        self._applied, self._agreed_at = (declared, problems), now
        return problems
