"""Protects volume data against the loss of a node.

`replication` keeps replicas on other nodes, `fencing` ensures that only one node writes to a replicated volume, and `backups`
stores snapshots in restic repositories. `recovery` restores a whole cluster from them. The local volumes themselves
belong to `worker.volumes`.
"""
