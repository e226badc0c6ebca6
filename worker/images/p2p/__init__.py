"""Shares image blobs between the nodes of a cluster, so that a blob normally has to be downloaded from its registry only once.

Each node reports to the managers which blobs it has or is downloading. To fetch a blob, a node requests a source from a manager
and gets either a peer, with a grant to present to it, or the upstream registry. Peers serve blobs on the peer port
(worker/peers), even while they are still downloading them. Private blobs go only to nodes that the registry has authorized. The receiver
verifies every digest, and quarantines a peer that serves a corrupt complete blob. `PeerBlobSharing` is the entry point.
"""
