"""
Measures who loads this node, and with which keys, for ``kvorum top`` (see DESIGN.md of thrift).

    subjects.py  which keys and ranges a request concerns
    meter.py     who looks, and which events are sampled
    tables.py    the sums of one look, in bounded memory

The calls of `adapter/measured.py` feed the meter. The routes lead to them only while somebody looks.
"""
