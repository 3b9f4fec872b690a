"""Subspaces whose elements are no strings, in ``space``, ``export`` and ``import``."""

import shlex
from uuid import UUID

import pytest
from typer.testing import CliRunner

import kvorum
from kvorum.cli.commands import app
from kvorum.cli.subspaces import path_of, show_path

ID = UUID(int=0x2F3A)


@pytest.mark.parametrize(
    ("text", "path"),
    [
        ("tenant/[42]/files", ("tenant", 42, "files")),
        ("tenant/42", ("tenant", "42")),
        (f"[-1]/[UUID('{ID}')]/[b'a/b']", (-1, ID, b"a/b")),
        ("['[42]']", ("[42]",)),
        ("[eu]/[1, 2]/[]/[{1}]", ("[eu]", "[1, 2]", "[]", "[{1}]")),
    ],
)
def test_brackets_hold_an_element_as_python_writes_it(text, path):
    """Any other brackets belong to the name."""
    assert (path_of(text), show_path(path)) == (path, text)


def run(*arguments):
    done = CliRunner().invoke(app, list(map(str, arguments)))
    assert done.exit_code == 0, done.output
    return done


@pytest.mark.slow
def test_what_space_names_can_be_listed_exported_and_imported(tmp_path):
    """The tenant whose name is the same digits is another one."""
    url, file, tenants = ("--url", f"file:{tmp_path}/data"), tmp_path / "export", [42, 0, -300, 256, ID]
    with kvorum.connect(url[1]) as db:
        db.set_many({("t", tenant, "a"): "x" * (500 - 50 * place) for place, tenant in enumerate([*tenants, "42"])})

        rows = [line.split(maxsplit=6) for line in run("space", *url, "--subspace", "t").stdout.splitlines()[1:6]]
        run("export", file, *url, "--subspace", rows[0][2])
        run("import", file, *url, "--subspace", "t/[8]")

        for tenant, (_, _, where, *_, option) in zip(tenants, rows, strict=True):
            assert where == f"t/[{tenant!r}]/"
            assert run("range", *url, "--keys-only", *shlex.split(option)).stdout == f"{('t', tenant, 'a')}\n"
        assert (list(db.keys(("t", 8))), len(db.get(("t", 8, "a")))) == ([("t", 8, "a")], 500)
        assert "tenant/[42]" in run("export", *url, "--subspace", "t/8").stderr
