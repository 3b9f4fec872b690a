"""
Requests judged and turned into operations, outcomes turned into replies.

`edge` is what every call can reach, `call` the life of one request, `validation` the checks of contract section 3.1.
`points`, `batches`, `ranges`, `watch`, `writes`, `commits`, `leases`, `identity` and `local` have a class per method.
`watchers` tells the watches that wait what has changed, and finds them by their `selections` in a `range_tree`.
"""
