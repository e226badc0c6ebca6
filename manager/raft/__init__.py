"""Implements the store's default log backend, which replicates entries among the managers with Raft.

manager/raft/core/ is the algorithm, as a pure state machine. manager/raft/node.py drives it and connects it to the disk
(manager/raft/storage.py), the network (manager/raft/peers/) and the store. manager/raft/log.py exposes the result as a `Log`.

An incarnation is an ID for one lifetime of a member's data directory. A member that loses its disk gets a new incarnation and
must rejoin, because it has forgotten its votes and acknowledgments.
"""
