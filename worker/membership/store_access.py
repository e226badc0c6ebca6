"""Checks that this node could use the cluster's etcd as a manager."""

from __future__ import annotations

import asyncio

from common.errors import InvalidArgument
from common.identity.store_certificates import load_store_certificates
from common.net.etcd_probe import probe_etcd
from common.net.store_address import ETCD_SCHEME, etcd_urls
from common.net.store_api import StoreLocation
from common.settings import DaemonSettings


async def find_store_access_error(settings: DaemonSettings, location: StoreLocation) -> str:
    """Return why this node can read the store neither at the cluster's endpoints nor at those in its settings, or ""."""
    error = await asyncio.to_thread(_probe_endpoints, settings, location.store, location.prefix)
    has_own_endpoints = settings.store.startswith(ETCD_SCHEME) and settings.store != location.store
    if error and has_own_endpoints:
        return await asyncio.to_thread(_probe_endpoints, settings, settings.store, location.prefix)
    return error


def _probe_endpoints(settings: DaemonSettings, store: str, prefix: str) -> str:
    try:
        certificates = load_store_certificates(settings)
        urls = etcd_urls(store, tls=bool(certificates.ca))
    except InvalidArgument as invalid:
        return invalid.message

    error, is_used = probe_etcd(urls, prefix, certificates.ca, certificates.cert, certificates.key)
    if error:
        return (
            f"it cannot use etcd ({error}). Check that it reaches etcd, and set its store-ca, store-cert and store-key "
            "if etcd uses TLS. `shoal cluster add --managers N HOST` supplies them to a new manager"
        )
    return "" if is_used else f"it finds no keys in {store} under {prefix}: check its store setting"
