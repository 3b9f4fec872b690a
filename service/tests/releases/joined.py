"""A user's tasks for workers of two releases: `kvorum worker joined:app`. Each says which release has run it."""

import kvorum

app = kvorum.Tasks()


@app.task(name="part")
def part(tr, number):
    tr.add(("ran", number))
    return [number, hasattr(kvorum.current_job(), "after")]


@app.task(name="total")
def total(tr, name):
    tr.add(("ran", name))
    return sum(number for number, _ in kvorum.current_job().results)
