"""Backs up the cluster state, and restores it as a cluster with a single manager.

A backup holds a store snapshot and the cluster keys. A restore stages a new Raft log, which becomes active when the node adopts
the identity that holds its key.
"""
