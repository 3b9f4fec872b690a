"""
Who connects, and what they may do.

Encrypted connections begin at `handshakes.Handshakes`; `certificates.Credentials` holds what a node shows to others.
`accounts` says what a cluster knows of users and roles, `rights` what follows from it for one user, and `access` is
where a node asks. Accounts change by hand (`changes`), or as a file declares them (`declared`).
"""
