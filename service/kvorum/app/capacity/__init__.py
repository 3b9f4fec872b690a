"""How much a node may store: its `quota`, the `headroom` on its disk, and the watch over its `volume`."""
