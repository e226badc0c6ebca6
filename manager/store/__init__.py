"""The store holds the whole cluster state in memory, on top of a durable, ordered log.

Readers use a `StoreView`, and writers commit transactions with optimistic concurrency (manager/store/base.py). Each transaction is one
log entry, which every manager applies deterministically to its indexed tables and then publishes to watchers. The log backend (Raft,
etcd or memory) implements the protocol in manager/store/log.py.
"""
