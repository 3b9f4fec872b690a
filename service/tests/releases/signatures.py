"""Whether a fact of the public surface still holds."""

from __future__ import annotations

import ast


def parameters(signature: str):
    """The names by position, and the default of each name: None if it is required."""
    found = ast.parse(f"def function{signature.removeprefix('async ')}: pass").body[0].args
    positional = [each.arg for each in (*found.posonlyargs, *found.args)]
    defaults = [*[None] * (len(positional) - len(found.defaults)), *found.defaults, *found.kw_defaults]
    names = [*positional, *(each.arg for each in found.kwonlyargs)]
    rest = {stars: "()" for stars, there in (("*", found.vararg), ("**", found.kwarg)) if there}
    return positional, rest | {name: d and ast.unparse(d) for name, d in zip(names, defaults, strict=True)}


def keeps(old: str, new: str | None) -> bool:
    """Whether every call that fitted a signature still means the same; or every word of another fact is still there."""
    if new is None:
        return False
    if not old.endswith(")"):
        return set(old.split()) <= set(new.split())
    if not new.endswith(")") or old.startswith("async") != new.startswith("async"):
        return False
    (old_order, old_defaults), (new_order, new_defaults) = parameters(old), parameters(new)
    return (
        new_order[: len(old_order)] == old_order
        and all(name in new_defaults and was in (None, new_defaults[name]) for name, was in old_defaults.items())
        and all(default is not None for name, default in new_defaults.items() if name not in old_defaults)
    )
