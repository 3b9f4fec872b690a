"""The generated structs are those of ``kvstore.thrift``."""

import re

import thriftpy2

import kvorum_idl
from kvorum_idl import _generate


def shapes(holder):
    """Of each struct in a module or service: its fields in their order, and the values of a new instance."""
    kinds = [each for each in vars(holder).values() if hasattr(each, "thrift_spec")]
    return {
        kind.__name__: (re.sub(r"<class '[\w.]+\.", "", repr(kind.thrift_spec)), kind.default_spec, vars(kind()))
        for kind in kinds
    }


def test_generated_structs_are_not_stale():
    """The module is what the generator would write."""
    assert _generate.TARGET.read_text(encoding="utf-8") == _generate.source(), "run python -m kvorum_idl._generate"


def test_generated_structs_equal_the_parsed_ones():
    """The generator loses no name, field or default of what thriftpy2 reads in the IDL."""
    parsed, generated = thriftpy2.load(str(kvorum_idl.IDL_PATH)), kvorum_idl.load()

    assert {name for name in vars(parsed) if not name.startswith("_")} <= vars(generated).keys()
    assert shapes(generated) == shapes(parsed) != {}
    assert shapes(generated.TransactionalKV) == shapes(parsed.TransactionalKV) != {}
    assert generated.TransactionalKV.thrift_services == parsed.TransactionalKV.thrift_services
