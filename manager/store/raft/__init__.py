"""Implements the store's default log backend, which replicates entries among the managers with Raft.

manager/store/raft/core/ is the algorithm, as a pure state machine. manager/store/raft/node.py drives it and connects it to the disk
(manager/store/raft/storage.py), the network (manager/store/raft/peers/) and the store. manager/store/raft/log.py exposes the result as
a `ConsensusLog`.

An incarnation is an ID for one lifetime of a member's data directory. A member that loses its disk gets a new incarnation and must
rejoin, because it has forgotten its votes and acknowledgments.
"""
