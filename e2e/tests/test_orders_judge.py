"""The judge of the shop's scenario can fail."""

import pytest

from cluster.orders import violations

LOG = "accepted a\nrepeated 503 to PUT /orders/b\naccepted b\n"
SHIPPED = {"state": "shipped"}
BOOKS = {"orders": {"a": SHIPPED, "b": SHIPPED}, "today": {"tea": 1}, "reports": {"monday": {"tea": 1}, "sunday": {}}}


@pytest.mark.parametrize(
    ("log", "books", "done", "found"),
    [
        ("", {}, 2, []),
        ("", {"orders": {"a": SHIPPED}}, 2, ["b was accepted and not shipped"]),
        ("", {"orders": {"a": SHIPPED, "b": {"state": "accepted"}}}, 2, ["b was accepted and not shipped"]),
        ("", {"orders": {"a": SHIPPED, "b": SHIPPED, "c": SHIPPED}}, 2, ["c was never accepted"]),
        ("", {"today": {"tea": 2}}, 2, ["3 teas sold for 2 orders"]),
        ("", {"reports": {}}, 2, ["1 teas sold for 2 orders"]),
        ("", {}, 3, ["3 jobs done for 2 orders"]),
        ("wrong 401 to PUT /orders/b\n", {}, 2, ["answered 401 to PUT /orders/b"]),
    ],
)
def test_lost_and_doubled_orders_are_found(log, books, done, found):
    """Each case but the first has one thing wrong."""
    assert violations(LOG + log, BOOKS | books, done) == found
