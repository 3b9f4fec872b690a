"""Says when the archiver copies, when it begins again, and when it stops."""

from __future__ import annotations

import signal
from time import monotonic
from typing import TYPE_CHECKING, Final

import structlog

from kvorum.app.signals import take_signals
from kvorum.config.moment import show_time

if TYPE_CHECKING:
    from threading import Event

    from kvorum.archiver.copier import Copier
    from kvorum.archiver.health import Health
    from kvorum.archiver.secret import Secret

RETRY_S: Final = 2.0
"""The longest pause after a round that failed, or that waits for a backup."""
CLOSELY_S: Final = 0.1
"""The pause between rounds while the archiver lingers."""
BEGIN_AGAIN_S: Final = 10.0
BEGIN_AGAIN_S_MAX: Final = 300.0
"""A failure that lasts may rest on one wrong answer of the store. The time to the next look doubles between these."""
SAME_SIGNAL_S: Final = 1.0
"""Wrappers such as ``timeout`` pass one signal on twice; only a later one gives up the last piece."""

log = structlog.get_logger("kvorum.archive")


class Supervisor:
    """Takes SIGTERM and Ctrl-C from its creation on. It outlasts a copier, which serves one set of recipients."""

    def __init__(self, every_s: float, linger_s: float, health: Health, secret: Secret) -> None:
        self._every_s, self._linger_s, self._health, self._secret = every_s, linger_s, health, secret
        self._signals: list[float] = []  # an exception from the handler could break the locks of a wait
        self.is_stopping = False
        """Whether `goes_on` has seen a signal. The process then ends with this copier."""
        self.failed_s = 0.0
        """For how long the rounds have failed while the archiver lingered: mostly, since the nodes have ended."""
        self._good_at = 0.0
        self._other_signals = take_signals()
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda *_: self._signals.append(monotonic()))

    @property
    def is_urged(self) -> bool:
        """Whether a second signal has asked it to end at once."""
        return bool(self._signals) and self._signals[-1] > self._signals[0] + SAME_SIGNAL_S

    def follow(self, copier: Copier, stop: Event) -> None:
        """Run the copier's rounds until ``stop`` is set."""
        good_at, patience_s = monotonic(), BEGIN_AGAIN_S
        while not stop.is_set():
            began = monotonic()
            self._health.round(copier)
            if copier.failure is None:
                good_at, patience_s = monotonic() + self._every_s, BEGIN_AGAIN_S
            elif monotonic() - good_at >= patience_s and not self._signals:
                copier.begin_again()
                good_at, patience_s = monotonic(), min(2 * patience_s, BEGIN_AGAIN_S_MAX)
            due = began + (self._every_s if copier.is_settled else min(self._every_s, RETRY_S))
            while (left_s := due - monotonic()) > 0 and not stop.wait(min(left_s, CLOSELY_S)) and not self._signals:
                pass

    def goes_on(self, copier: Copier) -> bool:
        """Called again and again by the main thread. False ends this copier."""
        self._health.publish(copier)
        self._look_at_other_signals()
        if not self._signals:
            return not self._secret.take_new_recipients()
        if copier.failure is None or not self.is_stopping:
            self._good_at = monotonic()
        self.failed_s = monotonic() - self._good_at
        if not self.is_stopping:
            self.is_stopping = True
            log.info("stopping", linger_s=self._linger_s)
        return monotonic() < self._signals[0] + self._linger_s and not self.is_urged

    def _look_at_other_signals(self) -> None:
        names = self._other_signals.look()
        if not self._other_signals.is_hung_up:
            for name in names:
                log.info("the archiver goes on after a signal", signal=name)
        elif not self._signals:
            log.info("the terminal has closed", signal="SIGHUP")
            self._signals.append(monotonic())

    def log_end(self, copier: Copier) -> None:
        """Say how far the archive goes, if the process ends."""
        if self.is_stopping and (run := copier.run) is not None:
            log.info("stopped", last_version=run.stored[0], until=show_time(run.stored[1]), cluster_id=run.cluster_id)
