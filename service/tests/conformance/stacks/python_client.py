"""
Carries out the cases of `contract_cases` with a Python Thrift library that is not ours, and prints the replies.

Arguments: library (apache or thriftpy2), IDL or folder of generated code. Each line of standard input asks for one
connection, as a JSON list: host, port, transport (buffered or framed), protocol (binary or compact), cases.
"""

import json
import sys

library, source = sys.argv[1:]

if library == "apache":
    sys.path.insert(0, source)
    from thrift.protocol import TBinaryProtocol, TCompactProtocol
    from thrift.transport import TSocket, TTransport

    from kvorum_idl import TransactionalKV, ttypes

    def connect(host, port, transport, protocol):
        """A transport that is not open yet, and its client."""
        transports = {"buffered": TTransport.TBufferedTransport, "framed": TTransport.TFramedTransport}
        protocols = {"binary": TBinaryProtocol.TBinaryProtocol, "compact": TCompactProtocol.TCompactProtocol}
        wire = transports[transport](TSocket.TSocket(host, port))
        return wire, TransactionalKV.Client(protocols[protocol](wire))

else:
    import thriftpy2
    from thriftpy2.protocol.binary import TBinaryProtocol
    from thriftpy2.protocol.compact import TCompactProtocol
    from thriftpy2.thrift import TClient
    from thriftpy2.transport import TSocket
    from thriftpy2.transport.buffered import TBufferedTransport
    from thriftpy2.transport.framed import TFramedTransport

    ttypes = thriftpy2.load(source, module_name="kvstore_thrift")

    def connect(host, port, transport, protocol):
        """A transport that is not open yet, and its client."""
        transports = {"buffered": TBufferedTransport, "framed": TFramedTransport}
        protocols = {"binary": TBinaryProtocol, "compact": TCompactProtocol}
        wire = transports[transport](TSocket(host, port))
        return wire, TClient(ttypes.TransactionalKV, protocols[protocol](wire))


saved: dict[str, object] = {}


def decoded(value):
    """A value of the library out of its JSON form."""
    if isinstance(value, list):
        return [decoded(item) for item in value]
    if not isinstance(value, dict):
        return value
    if "hex" in value:
        return bytes.fromhex(value["hex"]) * value.get("times", 1)
    if "saved" in value:
        return saved[value["saved"]] + value["plus"]
    fields = {name: decoded(item) for name, item in value["fields"].items()}
    return getattr(ttypes, value["struct"])(**fields)


def encoded(value):
    """Its JSON form; absent fields are left out."""
    if isinstance(value, bytes):
        return {"hex": value.hex()}
    if isinstance(value, list):
        return [encoded(item) for item in value]
    if hasattr(value, "thrift_spec"):
        return {name: encoded(item) for name, item in vars(value).items() if item is not None}
    return value


for line in sys.stdin:
    *dialect, steps = json.loads(line)
    wire, client = connect(*dialect)
    wire.open()
    saved.clear()
    replies = []
    for step in steps:
        reply = encoded(getattr(client, step["method"])(decoded(step["request"])))
        if "save" in step:
            saved[step["save"][0]] = reply[step["save"][1]]
        replies.append(reply)
    wire.close()
    sys.stdout.write(json.dumps(replies) + "\n")
    sys.stdout.flush()
