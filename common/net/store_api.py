"""Defines how nodes and clients exchange the store's location and the certificates for it."""

from __future__ import annotations

import msgspec

from common.net.store_address import ETCD_SCHEME

STORE_LOCATION_PATH = "/shoal/v1/cluster/store"
MIGRATE_PATH = "/shoal/v1/cluster/migrate"
STORE_CERTIFICATES_PATH = "/shoal/v1/store-certificates"  # served by each node, for its own certificates


class StoreLocation(msgspec.Struct, frozen=True):
    """Identifies a store by its `store` setting and, for etcd, its `prefix`. `number` increases with each migration."""

    store: str
    prefix: str = ""
    number: int = 0

    @property
    def is_etcd(self) -> bool:
        return self.store.startswith(ETCD_SCHEME)

    def __str__(self) -> str:
        return f"{self.store} under {self.prefix}" if self.is_etcd else self.store


RAFT_LOCATION = StoreLocation("raft")


class StoreCertificates(msgspec.Struct, frozen=True):
    """Holds etcd's CA certificate, and a client certificate with its key, as PEM. Without `ca`, connections do not use TLS."""

    ca: str = ""
    cert: str = ""
    key: str = ""
