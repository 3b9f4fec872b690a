"""
Check the types of all Python programs in the guides, as a user's editor does: with mypy, and with pyright if asked.

`--pyright` needs npx, which fetches pyright from npm.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "service"))

from tests.support.markdown import blocks  # noqa: E402 - the tests are not installed

EXAMPLES: Final = ROOT / "build" / "examples"
GUIDES: Final = (
    "README.md",
    "docs/tutorial.md",
    "docs/concepts.md",
    "docs/client.md",
    "docs/urls-and-errors.md",
    "docs/queues.md",
    "docs/tasks.md",
    "docs/schedules.md",
    "docs/workflows.md",
    "docs/hooks.md",
    "docs/data-modelling.md",
    "docs/migrate.md",
    *(str(page.relative_to(ROOT)) for part in ("python", "tasks") for page in sorted(ROOT.glob(f"docs/{part}/*.md"))),
)
PYRIGHT: Final = "pyright@1.1.414"
TYPES_OF_TABLES: Final = ROOT / "client" / "tests" / "test_table_types.py"
"""It runs mypy on itself, but pyright is only here."""


def main() -> int:
    """Write each program into a file of its own, then check them together."""
    EXAMPLES.mkdir(parents=True, exist_ok=True)
    files = []
    for guide in GUIDES:
        text = (ROOT / guide).read_text(encoding="utf-8")
        for number, block in enumerate(blocks(text, "python"), 1):
            name = f"{re.sub('[-/]', '_', guide.removesuffix('.md')).lower()}_{number}.py"
            if block.file and (guide == "docs/tutorial.md" or f"\nfrom {Path(block.file).stem} import " in text):
                name = block.file  # other programs import it
            files.append(EXAMPLES / name)
            files[-1].write_text(block.text, encoding="utf-8")
    checks = [[sys.executable, "-m", "mypy", "--strict", *map(str, files)]]
    if "--pyright" in sys.argv:
        checks.append(["npx", "--yes", PYRIGHT, "--pythonpath", sys.executable, *map(str, [*files, TYPES_OF_TABLES])])
    # Pyright does not follow how kvorum is installed for developers.
    environment = os.environ | {"PYTHONPATH": f"{ROOT / 'client'}{os.pathsep}{ROOT / 'service'}"}
    environment["MYPYPATH"] = str(EXAMPLES)
    return max(subprocess.run(check, cwd=ROOT, env=environment, check=False).returncode for check in checks)


if __name__ == "__main__":
    sys.exit(main())
