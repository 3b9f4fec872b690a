"""The API reference of the Python client, made from its docstrings: a page of the documentation site."""

from __future__ import annotations

import ast
import inspect
import itertools
import re
import textwrap
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import kvorum
import kvorum_client
from kvorum_client import telemetry, toolkit

if TYPE_CHECKING:
    from collections.abc import Iterator

Method = ast.FunctionDef | ast.AsyncFunctionDef

FIRST: Final = ("connect", "connect_async", "transactional", "Database", "Transaction", "Changes", "Change")
"""What a reader needs first; everything else follows by name."""

BELOW: Final = (kvorum_client.KvorumClient, kvorum_client.Transaction, telemetry.Telemetry)
"""What is not reached through `kvorum` itself."""

BACK_ENDS: Final = {
    "cache": ("Cache", "CacheStats"),
    "django": ("KvorumCache", "LockError", "SessionStore"),
    "channels": ("KvorumChannelLayer",),
    "flask": ("KvorumCache",),
    "socketio": ("KvorumManager", "AsyncKvorumManager"),
    "limits": ("KvorumStorage", "AsyncKvorumStorage"),
    "langgraph": ("KvorumSaver",),
    "key_value": ("KvorumStore",),
}
"""The classes of each module in `kvorum_client.backends`. They are read, not imported: they need their frameworks."""
BACK_ENDS_FOLDER: Final = Path(kvorum_client.__file__).parent / "backends"

SECTION: Final = re.compile(r"^(Args|Returns|Raises):$", re.MULTILINE)
BLOCK: Final = re.compile(r"::\n\n((?:    .*\n|\n)+)")
INTRODUCTION: Final = """# API reference

Everything that `import kvorum` offers. [The guide](client.md) is the better place to begin. An `AsyncDatabase` has the
same methods as a `Database`, to be awaited. The back ends for [frameworks](frameworks.md) stand at the end.
"""


def reference() -> str:
    """The whole page."""
    names = [*FIRST, *sorted({*kvorum.__all__} - {*FIRST})]
    parts = [INTRODUCTION]
    parts += [described(f"kvorum.{name}", getattr(kvorum, name)) for name in names]
    parts += [described(f"{thing.__module__.partition('.')[0]}.{thing.__name__}", thing) for thing in BELOW]
    tools = [(name, getattr(toolkit, name)) for name in toolkit.__all__]
    parts += [
        described(f"toolkit.{name}", tool) for name, tool in tools if inspect.isfunction(tool) or name == "Bridge"
    ]
    parts += [back_end(module, name) for module, classes in BACK_ENDS.items() for name in classes]
    return "\n".join(parts)


def back_end(module: str, name: str) -> str:
    """A class of a back end with its own methods, from the source."""
    kind, *bases = class_and_bases(module, name)
    methods = [node for each in (kind, *bases) for node in each.body if isinstance(node, Method)]
    head = next((call_of(name, method) for method in methods if method.name == "__init__"), "")
    text = f"## `kvorum_client.backends.{module}.{name}`\n\n{head}{as_markdown(ast.get_docstring(kind) or '')}\n"
    for method in methods:
        if not method.name.startswith("_") and (said := ast.get_docstring(method)):
            is_property = any("property" in ast.unparse(each) for each in method.decorator_list)
            head = "" if is_property else call_of(method.name, method)
            text += f"\n### `{name}.{method.name}`\n\n{head}{as_markdown(said)}\n"
    return text + listed(attributes(kind))


def class_and_bases(module: str, name: str) -> list[ast.ClassDef]:
    """A class that a back end defines or imports, and its bases in the same file."""
    body = ast.parse((BACK_ENDS_FOLDER / f"{module}.py").read_text(encoding="utf-8")).body
    for node in body:
        if isinstance(node, ast.ImportFrom) and name in [alias.name for alias in node.names]:
            return class_and_bases(str(node.module).removeprefix("kvorum_client.backends.").replace(".", "/"), name)
    classes = {node.name: node for node in body if isinstance(node, ast.ClassDef)}
    bases = [classes[base] for base in map(ast.unparse, classes[name].bases) if base in classes]
    return [classes[name], *bases]


def call_of(name: str, method: Method) -> str:
    """A block of code with the signature of a method."""
    arguments = re.sub(r"^(self|cls)(, )?", "", ast.unparse(method.args)).replace("=", " = ")
    returns = f" -> {ast.unparse(method.returns)}" if method.returns and method.name != "__init__" else ""
    keyword = "async " if isinstance(method, ast.AsyncFunctionDef) else ""
    return f"```python\n{keyword}{name}({arguments}){returns}\n```\n\n"


def described(name: str, thing: Any) -> str:
    """A function, or a class with its members."""
    said = inspect.getdoc(thing) or ""
    # Most classes are made by kvorum itself; those that programs make say what their arguments are.
    head = "" if inspect.isclass(thing) and "Args:" not in said else f"```python\n{signature(thing)}\n```\n\n"
    text = f"## `{name}`\n\n{head}{as_markdown(said)}\n"
    if not inspect.isclass(thing) or issubclass(thing, Exception):
        return text
    for member, found in public_members(thing):
        head = "" if isinstance(found, property) else f"```python\n{signature(found)}\n```\n\n"
        text += f"\n### `{name.rpartition('.')[2]}.{member}`\n\n{head}{as_markdown(inspect.getdoc(found) or '')}\n"
    return text + listed(attributes(ast.parse(textwrap.dedent(inspect.getsource(thing)))))


def listed(fields: Iterator[tuple[str, str]]) -> str:
    """Attributes and their descriptions, as a list."""
    lines = "".join(f"- `{field}`: {' '.join(as_markdown(said).split())}\n" for field, said in fields)
    return lines and f"\n{lines}"


def public_members(kind: type) -> Iterator[tuple[str, Any]]:
    """Methods and properties of kvorum's own classes, in the order of their definition."""
    bases = [base for base in kind.__mro__ if base.__module__.startswith("kvorum")]
    for name in dict.fromkeys(name for base in bases for name in vars(base)):
        found = inspect.getattr_static(kind, name)
        if not name.startswith("_") and (inspect.isfunction(found) or isinstance(found, property)):
            yield name, found


def attributes(kind: ast.AST) -> Iterator[tuple[str, str]]:
    """Attributes that a string below them describes."""
    for node in ast.walk(kind):
        body = getattr(node, "body", None)
        for set_here, said in itertools.pairwise(body) if isinstance(body, list) else ():
            if not isinstance(set_here, ast.Assign | ast.AnnAssign) or not isinstance(said, ast.Expr):
                continue
            target = set_here.target if isinstance(set_here, ast.AnnAssign) else set_here.targets[0]
            name = getattr(target, "attr", getattr(target, "id", "_"))
            if isinstance(said.value, ast.Constant) and not name.startswith("_"):
                yield name, inspect.cleandoc(str(said.value.value))


def signature(thing: Any) -> str:
    """How it is called, with the types as they are written in the source."""
    shown = re.sub(r"(?<=[:>] )'([^']*)'", r"\1", str(inspect.signature(thing)))
    shown = re.sub(r"\(self(, )?", "(", shown).removesuffix(" -> None" if inspect.isclass(thing) else "")
    return f"{'async ' if inspect.iscoroutinefunction(thing) else ''}{thing.__name__}{shown}"


def as_markdown(text: str) -> str:
    """A docstring without reStructuredText, and its sections as lists."""
    text = re.sub(r"`([^`<]+) <([^>]+)>`_", r"[\1](\2)", text + "\n").replace("``", "`")
    text = BLOCK.sub(lambda block: f"```python\n{textwrap.dedent(block[1]).strip()}\n```\n\n", text)
    before, *sections = SECTION.split(text)
    for title, content in zip(sections[::2], sections[1::2], strict=True):
        before += f"{title}:\n\n{as_list(content)}\n\n"
    return before.strip()


def as_list(section: str) -> str:
    """Entries of a section, ``name: text``, each on one line."""
    entries: list[str] = []
    for line in section.strip("\n").splitlines():
        if line.startswith("     ") and entries:
            entries[-1] += " " + line.strip()
        elif line.strip():
            entries.append(line.strip())
    return "\n".join(re.sub(r"^(\w+): ", r"- `\1`: ", entry) for entry in entries)
