"""Defines the messages with which a manager has nodes send test packets to each other, for `shoal doctor`.

A test consists of rounds. In each round a node sends packets to its peers and reports those that it has received so far, so the
result does not depend on the nodes acting at the same time.
"""

from __future__ import annotations

import msgspec

from common.model import WireGuard

SMALL_PACKET_SIZE = 68  # bytes; the smallest MTU that a network can have


class ProbePeer(msgspec.Struct, frozen=True, kw_only=True):
    """Identifies a node to send to. `host` is its data path address, and `peer_address` a host:port to connect to, if any.

    `plain_size` and `encrypted_size` are the largest packets to send on each kind of overlay network, or 0 to send none.
    With `wireguard`, the node opens a tunnel to this peer for the test. `sources` is as in `Peer`.
    """

    node_id: str
    host: str
    peer_address: str = ""
    plain_size: int = 0
    encrypted_size: int = 0
    wireguard: WireGuard | None = None
    sources: list[str] | None = None


class DataPathProbe(msgspec.Struct, frozen=True, kw_only=True):
    """Requests one round of the test that uses `vni` and the UDP `port`. With `close`, it ends the test instead.

    `source_address` is the address from which the managers see the node connect.
    """

    vni: int
    port: int
    source_address: str = ""
    peers: list[ProbePeer] = []
    close: bool = False


class TunnelReport(msgspec.Struct, frozen=True, kw_only=True):
    """Reports on one kind of overlay network. `received` is the size of the largest packet from each peer, by node ID.

    `mtu` is what such a network gets by default on this node, and `overhead` what the encapsulation adds to each packet.
    """

    mtu: int = 0
    overhead: int = 0
    received: dict[str, int] = {}


class DataPathReport(msgspec.Struct, frozen=True, kw_only=True):
    """Responds to a DataPathProbe.

    - `encrypted_peers`: the IDs of the requested peers to which the node has a WireGuard tunnel.
    - `wireguard_error`: why it cannot open the requested tunnels. `has_userspace_wireguard`: it uses wireguard-go for them.
    - `network_encryption`: whether each of its overlay networks is encrypted, by ID; None while it is being switched.
    - `connect_errors`: why a connection to a peer's `peer_address` failed, by node ID.
    - `has_data_path_address`, `has_source_address`: whether these addresses are assigned to the host. NAT translates them if not.
    """

    plain: TunnelReport = TunnelReport()
    encrypted: TunnelReport = TunnelReport()
    encrypted_peers: list[str] = []
    connect_errors: dict[str, str] = {}
    has_data_path_address: bool = True
    has_source_address: bool = True
    wireguard_error: str = ""
    has_userspace_wireguard: bool = False
    network_encryption: dict[str, bool | None] = {}
