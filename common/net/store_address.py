"""Validates the address of the cluster store: raft, memory or etcd://HOST:PORT,…"""

from __future__ import annotations

import re

from common.errors import InvalidArgument

ETCD_SCHEME = "etcd://"
_KEY_PREFIX = re.compile(r"/[A-Za-z0-9._-]+(/[A-Za-z0-9._-]+)*")


def check_store_address(store: str, prefix: str) -> None:
    """Raise InvalidArgument if the store address or the etcd key prefix is invalid."""
    if store in ("raft", "memory"):
        return
    if not store.startswith(ETCD_SCHEME):
        raise InvalidArgument(f"invalid store {store!r}: use raft or etcd://HOST:PORT[,HOST:PORT...]")
    etcd_urls(store)
    if not _KEY_PREFIX.fullmatch(prefix):
        raise InvalidArgument(
            f"invalid store prefix {prefix!r}: expected a path such as /shoal/NAME with only letters, digits, dots, dashes and underscores"
        )


def check_store_certificate_flags(ca: str, cert: str, key: str) -> None:
    if bool(cert) != bool(key):
        raise InvalidArgument("--store-cert and --store-key must be used together")
    if cert and not ca:
        raise InvalidArgument("--store-cert requires --store-ca, which enables TLS for etcd")


def etcd_urls(store: str, *, tls: bool = False) -> list[str]:
    """Return the URL of each member in an etcd:// address. Raises InvalidArgument."""
    if "@" in store:
        raise InvalidArgument(
            "the etcd address must not contain credentials, because password authentication does not work through "
            "etcd's gateway: use a client certificate (--store-cert)"
        )
    members = store.removeprefix(ETCD_SCHEME).split(",")
    for member in members:
        host, colon, port = member.rpartition(":")
        if not colon or not _is_valid_host(host) or not port.isdecimal() or not 0 < int(port) < 65536:
            raise InvalidArgument(f"invalid etcd member {member!r} in store {store!r}: expected HOST:PORT")
    return [f"{'https' if tls else 'http'}://{member}" for member in members]


def _is_valid_host(text: str) -> bool:
    name = re.fullmatch(r"[A-Za-z0-9.-]+|\[[0-9A-Fa-f:.]+\]", text)
    return name is not None
