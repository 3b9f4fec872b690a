"""The examples of docs/tasks/flask-fastapi.md, each with a real worker."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

import kvorum
from tests.support.markdown import code

PAGE = Path(__file__).parents[3] / "docs/tasks/flask-fastapi.md"
CLIENTS = {
    "flask": "client = shop.web.test_client()",
    "fastapi": "from fastapi.testclient import TestClient; client = TestClient(shop.web)",
}
BROWSER = """
job = json.loads(client.post("/greetings/Ana").text)["job"]
shop.app.job(job).result(90)
assert client.get("/jobs/unknown").status_code == 404
print(client.get(f"/jobs/{job}").text)
"""


@pytest.mark.parametrize("framework", CLIENTS)
def test_view_returns_the_job_with_its_result(tmp_path, framework):
    """And with neither arguments nor tracebacks."""
    (example,) = code(PAGE.read_text(), "py", f"import {framework}")
    (tmp_path / "shop.py").write_text(example)
    how = {"cwd": tmp_path, "env": os.environ | {"KVORUM_URL": (url := f"file:{tmp_path}/data")}}
    with kvorum.connect(url), subprocess.Popen([sys.executable, "-m", "kvorum", "worker", "shop:app"], **how) as worker:
        try:
            program = f"import json, shop; {CLIENTS[framework]}{BROWSER}"
            shown = json.loads(subprocess.check_output([sys.executable, "-c", program], **how))
        finally:
            worker.kill()
    assert shown == {"state": "done", "result": "Hello Ana"}


def test_the_test_of_fastapi_passes_twice_in_one_run(tmp_path):
    """The second test client has a new event loop, and finds an empty database."""
    for name, text in (("shop", "import fastapi"), ("test_shop", "from fastapi"), ("test_again", "from fastapi")):
        (example,) = code(PAGE.read_text(), "py", text)
        (tmp_path / f"{name}.py").write_text(example)

    said = subprocess.check_output([sys.executable, "-m", "pytest", "-o", "kvorum_tests=isolated"], cwd=tmp_path)

    assert b"2 passed" in said
