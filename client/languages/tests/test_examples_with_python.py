import json
import subprocess
from importlib.resources import files

import pytest

import kvorum
from kvorum.testing import Certificates
from kvorum_client.tuples import unpack
from tests.support.waiting import PATIENCE_S

VECTORS = json.loads((files("kvorum_idl") / "vectors.json").read_bytes())
TYPES = {"string": str, "integer": int}


def test_keys_match_the_vectors(start, language):
    """Strings and integers, in both directions. Go refuses the other types, and never misreads them."""
    program = start(language)
    for vector in VECTORS["tuples"]:
        if all(element["type"] in TYPES for element in vector["elements"]):
            key = [TYPES[element["type"]](element["value"]) for element in vector["elements"]]
            assert program("pack", *key) == vector["bytes"]
            assert program("unpack", text=vector["bytes"]) == key
        elif language == "go":
            with pytest.raises(RuntimeError, match="no tuple of strings"):
                program("unpack", text=vector["bytes"])


def test_values_match_the_vectors(start, db, language):
    """Counters have the same bytes. JSON may be spelled otherwise, but Python reads the same value."""
    program = start(language)
    for vector in VECTORS["counters"]:
        assert program("encode", value=int(vector["integer"])) == vector["bytes"]
        assert program("decode", text=vector["bytes"]) == int(vector["integer"])
    for vector in VECTORS["values"] + VECTORS["other_spellings"]:
        assert program("decode", text=vector["bytes"]) == vector["value"]
        program("set", "value", value=vector["value"])
        assert db.get("value") == vector["value"]
    db.set("large", 2**60)
    assert program("increment", "large", number=-1) == 2**60 - 1
    assert program("get", "missing") is None


def test_a_job_matches_the_vectors(start, db, language):
    """The job writes the vector's keys and values, apart from its id and its time."""
    vector = VECTORS["job"]
    job_id = start(language)("enqueue", *vector["args"], text=vector["record"]["task"])
    micros = int(job_id[:14], 16)
    own = {vector["record"]["id"]: job_id, vector["record"]["due"] * 10**6: micros}
    record = vector["record"] | {"id": job_id, "due": micros / 1e6, "enqueued": micros / 1e6}
    wanted = {}
    for operation in vector["operations"]:
        key = tuple(own.get(part, part) for part in unpack(bytes.fromhex(operation["key"]))[1:])
        wanted[key] = record if operation["type"] == "set" else 1

    assert dict(db.items()) == wanted


def test_locks_of_the_vectors_exclude_python(start, db, language):
    """Python sees the holder and its fencing token, and gets the lock only after the release."""
    program = start(language)
    for name in [tuple(vector["name"]) for vector in VECTORS["locks"] if vector["kind"] == "lock"]:
        token = program("lock", *name, number=600)
        assert not db.lock(name).acquire(blocking=False)
        assert db.lock(name).holder().token == token
        program("release")
        assert not db.lock(name).locked()


def test_the_main_programs_run(built, cluster, worker):
    """Each prints what the manual says, and ends by itself."""
    arguments = [",".join(cluster.endpoints), cluster.certificates.ca, cluster.directory / "token"]
    for run, program in enumerate([[built / "go/bin/shop"], ["node", built / "node/main.js"]], 1):
        printed = subprocess.check_output([*program, *arguments], text=True, timeout=2 * PATIENCE_S)
        assert printed == f"user: Ada\nvisits: {run}\nchange: set [shop users 42]\nreports: {run}\ntotal: 7\n"


def test_a_job_gives_its_result_or_its_error(start, db, worker):
    """Also without arguments, and with arguments and results that have their own keys."""
    for program in start("go"), start("node"):
        for arguments in [], ["é & ☕"], ["large" * 500]:
            job_id = program("enqueue", *arguments, text="more_tasks.echo")
            assert [program("result", text=job_id)] == (arguments or [None])
        with pytest.raises(RuntimeError, match="(?s)is dead: .*sold out"):
            program("result", text=program("enqueue", "sold out", text="more_tasks.fail"))
        job = kvorum.Tasks(db).named("unknown").enqueue()
        job.cancel()
        with pytest.raises(RuntimeError, match="is cancelled"):
            program("result", text=job.id)
        with pytest.raises(RuntimeError, match="is gone"):
            program("result", text="no job")


def test_a_refusal_is_an_error(start, db, cluster, language, tmp_path):
    """A refused read is not taken for a missing key, and a new token needs no restart."""
    token = tmp_path / "token"
    token.write_text("wrong" * 10)
    program = start(language, token=token)
    with pytest.raises(RuntimeError, match="^UNAUTHENTICATED"):
        program("get", "word")
    token.write_text((cluster.directory / "token").read_text())
    program("set", "word", value="tea")
    with pytest.raises(RuntimeError, match="NOT_A_COUNTER"):
        program("increment", "word", number=1)
    with pytest.raises(RuntimeError, match="^PERMISSION_DENIED"):
        start(language, subspace="bank")("get", "word")


def test_a_node_of_another_authority_is_not_trusted(start, language, tmp_path):
    """The call tries the other addresses until its deadline."""
    with pytest.raises(RuntimeError, match="deadline"):
        start(language, ca=Certificates(tmp_path).ca, timeout=1)("get", "word")


def test_node_does_not_retry_a_request_that_thrift_cannot_encode(start):
    """The call fails with a final code, and the next call works."""
    program = start("node")
    with pytest.raises(RuntimeError, match="^BAD_REQUEST"):
        program("call", text="get", value={"key": 42})
    assert program("get", "missing") is None


def test_a_watch_delivers_the_largest_commit(start, db, language):
    """Its reply of 9 MB arrives in hundreds of pieces."""
    watcher = start(language)
    watcher.send("watch", number=watcher("version"))
    db.run(lambda transaction: [transaction.set(("users", number), "x" * 900) for number in range(10_000)])

    assert [watcher.receive()[1][-1] for _ in range(10_000)] == list(range(10_000))
