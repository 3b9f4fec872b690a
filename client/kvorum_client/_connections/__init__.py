"""The connections to one node: Thrift's messages on sockets, with TLS and a login."""
