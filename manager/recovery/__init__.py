"""Moves the cluster state as a whole: `backup` writes and restores it, and `migration` transfers it between Raft and etcd."""
