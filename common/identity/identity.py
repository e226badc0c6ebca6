"""Defines a node's identity. Only the node's daemon writes it, through common/identity/file.py."""

from __future__ import annotations

import os
from hashlib import sha256
from zlib import crc32

import msgspec

from common.identity.certificate import BACKDATE_SECONDS, Certificate
from common.ids import random_object_id

KEY_SIZE = 32  # bytes: AES-256
RENEWAL_JITTER = 0.1  # fraction of the certificate's lifetime, added to the halfway point


class NodeSecretKeys(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Holds a node's secret keys.

    `tls` is the certificate's private key as PEM. On managers, `cluster` is the Vault's encryption key, and `other_cluster_keys` are
    the previous and upcoming ones. `log` encrypts this member's Raft log, and is empty if the log is still unencrypted.
    """

    tls: str = ""
    cluster: bytes = b""
    other_cluster_keys: list[bytes] = msgspec.field(name="others", default_factory=list)
    log: bytes = b""


class NodeIdentity(msgspec.Struct, frozen=True, kw_only=True):
    """Holds a node's ID, cluster, role and credentials. A standalone node has no `cluster_id`.

    While a manager is locked, `keys` is None and `sealed` holds them encrypted. Addresses are host:port, except `data_path`,
    which is a host. `certificate` is the node's certificate with its intermediates, and `roots` is the trusted bundle, both as
    PEM.
    """

    node_id: str
    cluster_id: str = ""
    role: str = "manager"  # worker or manager, as in the certificate
    listen: str = ""  # the manager's listen address for other nodes; empty if none
    advertise: str = ""  # the address that other nodes connect to
    address_kind: str = ""  # kind of `advertise`; see worker/membership/addresses.py
    former_addresses: list[str] = []  # earlier values of `advertise`, which other nodes may still use
    data_path: str = ""  # defaults to the host of `advertise`
    managers: list[str] = []  # most recently learned first
    certificate: str = ""
    roots: str = ""
    keys: NodeSecretKeys | None = None
    sealed: bytes = b""
    # state from a former manager role is on disk and awaits removal
    has_stale_manager_state: bool = msgspec.field(name="remains", default=False)
    backup_id: str = ""  # this and the next two fields are as in Cluster
    is_rehearsal: bool = False
    blocks_outbound: bool = False
    is_only_node: bool | None = None  # of its cluster; None until a manager has reported that
    records_store: bool = False  # its store has been recorded from the first start, so no record means no state

    @property
    def has_local_address(self) -> bool:
        """Whether `advertise` was on one of the host's interfaces when it was set, unlike a host name or a forwarded address."""
        return bool(self.address_kind)

    @property
    def renew_at(self) -> float:
        """Return the renewal time in Unix seconds, or infinity if there is no certificate.

        It is half of the lifetime plus a per-node jitter, so that nodes that joined together do not renew together.
        """
        if not self.certificate:
            return float("inf")
        cert = Certificate.from_pem(self.certificate)
        issued = cert.not_before + BACKDATE_SECONDS
        start = issued if issued < cert.not_after else cert.not_before
        jitter = crc32(self.node_id.encode()) / (1 << 32)
        return start + (0.5 + RENEWAL_JITTER * jitter) * (cert.not_after - start)

    def is_renewal_due(self, now: float) -> bool:
        """Return whether the certificate is old, or is not valid yet because it was issued while a clock was ahead."""
        return bool(self.certificate) and not Certificate.from_pem(self.certificate).not_before <= now < self.renew_at

    @property
    def cluster_key_digests(self) -> list[str]:
        """Return the digests of the cluster keys that this node holds as a manager."""
        return (
            [cluster_key_digest(key) for key in (self.keys.cluster, *self.keys.other_cluster_keys) if key]
            if self.keys
            else []
        )


def cluster_key_digest(key: bytes) -> str:
    """Return a digest that identifies a cluster key without revealing it."""
    return sha256(b"shoal cluster key: " + key).hexdigest()[:16]


def new_encryption_key() -> bytes:
    return os.urandom(KEY_SIZE)


def standalone_identity(node_id: str = "", cluster_key: bytes = b"") -> NodeIdentity:
    """Create the identity of a standalone node on its first start."""
    keys = NodeSecretKeys(cluster=cluster_key or new_encryption_key())
    return NodeIdentity(node_id=node_id or random_object_id(), keys=keys, records_store=True)
