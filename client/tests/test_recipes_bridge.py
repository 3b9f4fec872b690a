import threading

import pytest

import kvorum
from kvorum_client.toolkit import Bridge, sleep
from tests.support.limits import _patient_client  # noqa: F401 - a fixture


@pytest.mark.parametrize("inline", [True, False])
def test_handlers_run_in_the_thread_of_the_caller(inline, monkeypatch):
    """Async logic calls a blocking handler in the caller's thread, also where the logic has to run on the loop."""
    with kvorum.connect("memory:") as db:
        bridge = Bridge(db)
        if not inline:
            monkeypatch.setattr(bridge.thread, "_selector", None)

        def count(tr):
            tr.set("n", tr.get("n", 0) + 1)
            return threading.current_thread()

        async def logic(handler):
            await sleep(0)
            return await bridge.db.run(handler)

        assert bridge.drive(logic(bridge.handler(count))) is threading.current_thread()
        assert db.get("n") == 1
        with pytest.raises(ZeroDivisionError):
            bridge.drive(logic(bridge.handler(lambda tr: 1 / 0)))
        with pytest.raises(TypeError, match="is async"):
            bridge.drive(logic(bridge.handler(logic)))


@pytest.mark.parametrize("inline", [True, False])
def test_an_interrupt_returns_once_the_logic_has_cleaned_up(inline, monkeypatch):
    """The program closes the database next; a job or a lock would stay taken."""
    with kvorum.connect("memory:") as db:
        bridge, cleaned = Bridge(db), []
        if not inline:
            monkeypatch.setattr(bridge.thread, "_selector", None)

        def interrupted():
            raise KeyboardInterrupt

        async def logic():
            try:
                await bridge.handler(interrupted)()
            finally:
                await sleep(0.01)
                cleaned.append(True)

        with pytest.raises(KeyboardInterrupt):
            bridge.drive(logic())
        assert cleaned
