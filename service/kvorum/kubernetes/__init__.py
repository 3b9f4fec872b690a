"""
Runs a node as a pod of a StatefulSet: the members follow ``kubectl scale`` (kubernetes/DESIGN.md).

Begin with `decision`, which decides who joins and leaves. `scaler` carries it out; `api` talks to the API server.
"""
