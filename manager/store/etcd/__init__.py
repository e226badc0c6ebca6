"""Implements the store's log on an external etcd cluster, as an alternative to the built-in Raft.

Managers write batches of entries (frames) to etcd, and apply them in revision order by watching it. A lease-based election
chooses the leader. See manager/store/etcd/log.py for the design and manager/store/etcd/keys.py for the key layout.
"""
