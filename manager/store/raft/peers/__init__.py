"""Carries Raft messages between managers over mutual TLS.

Each ordered pair of members has one WebSocket. Snapshots use separate POST requests, so they never delay heartbeats.

Members are identified by their certificates. Addresses and incarnations come from the group's configuration and from handshakes,
because a lagging or joining member must be able to reply to a leader that it does not know yet.
"""

from manager.store.raft.peers.peers import RaftPeerTransport

__all__ = ["RaftPeerTransport"]
