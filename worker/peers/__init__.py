"""Carries requests between the nodes of a cluster, over mutual TLS on the peer port.

`PeerServer` authenticates the calling node and passes the request to the `PeerRoute` of a component: blob sharing, replication,
fencing, backups or the tunnel. Those components call other nodes through `PeerClient`.
"""
