"""Writes a value if one is given, and reads the key: python get_set.py HOST:PORT KEY [VALUE]."""

import sys
from contextlib import closing
from importlib.resources import files

import thriftpy2
from thriftpy2.rpc import make_client

endpoint, key, *values = sys.argv[1:]
host, port = endpoint.rsplit(":", 1)

idl = thriftpy2.load(str(files("kvorum_idl") / "kvstore.thrift"))  # or your own copy of the file
client = make_client(idl.TransactionalKV, host, int(port), timeout=30_000)

with closing(client):  # never use a connection again after an exception
    if values:
        written = client.setKey(idl.SetRequest(key=key.encode(), value=values[0].encode()))
        if not written.success:
            sys.exit(written.error)

    read = client.get(idl.GetRequest(key=key.encode()))
    if read.error:
        sys.exit(read.error)
    print(read.value.decode() if read.found else "not found")
