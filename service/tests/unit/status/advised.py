"""Finds the commands that the problems, `kvorum verify` and the runbooks advise."""

import re
from pathlib import Path

from kvorum.cli._minority import Minority
from kvorum.status.advice import Options
from kvorum.status.problems import diagnose
from kvorum.status.survey import Survey
from tests.support.command_lines import code_of, commands
from tests.unit.status.pages import CASES, DOWN, NOW_MS, POD, page, seats

RUNBOOKS = Path("docs/operations/runbooks.md")
_MORE = [
    *([page(damage={"fault": fault})] for fault in ("read", "outvoted")),
    [page(n, damage={"fault": "checksum"}) for n in range(3)],
    [page(members=seats({}, {"sickness": "damaged"}))],
    [page(members=seats({}, DOWN, DOWN), kubernetes=POD | {"surplus_members": [1, 2]})],
]
REFUSED = re.compile("UNAUTHENTICATED|PERMISSION_DENIED|token|certificate|[Mm]issing|Usage:")
"""In the message of a command that has failed for its rights or its form."""


def advised_lines(*, in_pods, options=None):
    """The lines of shell in all ways out, and in the advice of `verify`."""
    texts = []
    for case in [*CASES.values(), *_MORE]:
        pages = [each | {"kubernetes": POD | each.get("kubernetes", {}) if in_pods else {}} for each in case]
        texts += [problem.way_out for problem in diagnose(pages, NOW_MS, options)]
    survey = Survey([page(kubernetes=POD if in_pods else {}), page(1, damage={})], options or Options())
    for letters in ("baa", "bab", "abc", "aaa"):
        texts += Minority.of(dict(enumerate(letters)), survey).advice()
    texts += Minority.of(dict(enumerate("baa")), Survey(survey.pages[:1], options)).advice()
    return sorted({line for text in texts for line in re.findall(r"`(.+?)`", text)})


def in_runbooks():
    """The arguments of each `kvorum` command."""
    return [words for code, _ in code_of(str(RUNBOOKS)) for words in commands(code)]


def runs_elsewhere(words):
    """Whether a command says that it writes a file, or needs the store's credentials or a host outside Kubernetes."""
    return bool({"export", "--endpoints", "--endpoint", "PREFIX"} & set(words))


def for_a_pod(url):
    """The commands of the runbooks and the ways out that a node's pod runs, with values for their placeholders."""
    advised = [words for line in advised_lines(in_pods=True) for words in commands(line)]
    values = {"URL": url, "SITE_URL": url, "OPTION": "--prefix=none"}
    found = (words for words in (*advised, *in_runbooks()) if not runs_elsewhere(words))
    return sorted({tuple(url if "://" in word else values.get(word, word) for word in words) for words in found})
