"""
The console: a cluster and its data in a browser (docs/console.md).

`web` serves the files of ``assets`` and takes their requests. `api` answers these on a thread of its own, as a client
of the store like any other: so the nodes check its rights, and nothing that goes wrong here can stop one. A `Source`
says who may ask and how the store is reached: `node` on the HTTP port of a node, `local` for ``kvorum console``.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from aiohttp import web

    from kvorum.app.node import Node
    from kvorum.observe.http import Pages


def on_node(node: Node) -> Pages:
    """``/console/``, and the metrics of queues. A node without an HTTP port loads nothing more of this package."""

    def add(application: web.Application) -> None:
        from kvorum.console.node import NodeSource  # noqa: PLC0415
        from kvorum.console.web import add_console  # noqa: PLC0415
        from kvorum.queue_metrics.metrics import QueueMetrics  # noqa: PLC0415

        add_console(application, NodeSource(node), "/console")
        if node.http is not None and node.settings.http.queue_metrics_max:
            metrics = QueueMetrics(node)
            node.http.more_metrics = metrics.text
            application.on_shutdown.append(metrics.stop)

    return add
