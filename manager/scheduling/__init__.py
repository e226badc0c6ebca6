"""Decides where tasks run and which network resources they get.

`allocator` assigns addresses and ports, and `scheduler` places tasks on nodes. Both are pure functions of a store view.
"""
