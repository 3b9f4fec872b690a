"""Every `kvorum` command in the pages and the chart's notes goes through the real parser. None of them is run."""

import re
import shlex
import subprocess

import pytest

from tests.support.command_lines import ROOT, code_of, commands, complaint


@pytest.mark.slow
def test_every_documented_command_parses(monkeypatch):
    """Commands, options, their order, and the types and number of arguments are right."""
    pages = subprocess.check_output(["git", "ls-files", "*.md", "*/NOTES.txt"], cwd=ROOT, text=True).split()
    found = [(page, words, whole) for page in pages for code, whole in code_of(page) for words in commands(code)]

    assert len(found) > 100
    assert {"README.md", "helm/kvorum/templates/NOTES.txt"} <= {page for page, _, _ in found}
    wrong = []
    for page, words, whole in found:
        with monkeypatch.context() as shell:
            if "export KVORUM_URL=" in (ROOT / page).read_text(encoding="utf-8"):
                shell.setenv("KVORUM_URL", "kvorum://localhost/app")
            if said := complaint(words, whole=whole):
                wrong.append(f"{page}: kvorum {shlex.join(words)}: {said}")
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize(
    "line",
    [
        "kvorum --node-id 0 serve",
        "kubectl exec kvorum-0 -c kvorum -- kvorum member show",
        "KVORUM_TOKEN_FILE=token kvorum get",
        "true && kvorum leader move east",
        "kvorum status --no-such-option > file",
    ],
)
def test_wrong_command_is_noticed(line):
    """It is found in its line, and the parser refuses it."""
    (words,) = commands(line)

    assert complaint(words, whole=True)


@pytest.mark.parametrize("line", ["kvorum --version", "kvorum --help", "kvorum member add -h"])
def test_option_that_ends_the_command_is_accepted(line):
    """These end the process while the line is parsed."""
    (words,) = commands(line)

    assert complaint(words, whole=True) is None


@pytest.mark.slow
def test_every_documented_variable_of_make_is_read():
    """A variable that nothing reads is ignored in silence."""
    shown = ["git", "grep", "-hoE", r"make [a-z -]+ [A-Z_]+=", "--", "*.md", ":!CHANGELOG.md"]
    names = {line.split()[-1][:-1] for line in subprocess.check_output(shown, cwd=ROOT, text=True).splitlines()}

    assert "OPTIONS" in names
    assert names <= set(re.findall(r"\$\((\w+)\)", (ROOT / "Makefile").read_text()))
