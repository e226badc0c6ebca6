"""Saves the cluster state and its images to a backup target, and recovers a lost cluster from there.

A cluster backup is one restic snapshot, next to those of the volumes:

    /volumes/.cluster/cluster.backup   the state, in the encrypted format of `shoal cluster backup`
    /volumes/.cluster/blobs/HEX        the registry blobs that services need, by SHA-256 digest

A recovery first reads the state and checks everything that can fail. It then restores the volumes and the blobs while the node has no
services, and only then switches to the restored cluster. That last step is atomic, so no task starts before its data exists, and an
interrupted recovery can be repeated.
"""
