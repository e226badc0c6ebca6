"""Backs up the cluster state, and restores it as a cluster with a single manager.

A backup holds a store snapshot and the cluster keys. A restore stages a new, encrypted Raft log. The log becomes active when the node
switches to the identity that contains the log's key.

After the loss of all nodes, the daemon restores the volumes and images in the backup's `inventory` before it restores the state
(worker/storage/recovery). `lost_nodes` then assigns them to the new node.
"""
