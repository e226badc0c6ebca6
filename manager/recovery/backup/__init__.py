"""Backs up the cluster state, and restores it as a cluster with a single manager.

A backup holds a store snapshot and the cluster keys. A restore stages a new, encrypted Raft log. The log becomes active when the node
switches to the identity that contains the log's key.
"""
