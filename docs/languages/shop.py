"""The task that the examples in Go and Node.js enqueue."""

import kvorum

app = kvorum.Tasks()


@app.task
def total(prices: list[int]) -> int:
    """Add up the prices."""
    return sum(prices)
