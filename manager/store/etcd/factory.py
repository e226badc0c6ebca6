"""Creates the etcd log and client from the daemon's settings."""

from __future__ import annotations

import ssl

from common.errors import InvalidArgument
from common.identity.store_certificates import with_store_certificates
from common.net import tls_trust
from common.net.store_address import check_store_address, etcd_urls
from common.settings import DaemonSettings
from manager.store.etcd.client import EtcdClient
from manager.store.etcd.log import EtcdLog


def create_etcd_log(settings: DaemonSettings, node_id: str, address: str = "") -> EtcdLog:
    """Create this node's log. Raises InvalidArgument for an invalid store address, prefix or certificate."""
    check_store_address(settings.store, settings.store_prefix)
    settings = with_store_certificates(settings)
    urls = etcd_urls(settings.store, tls=bool(settings.store_ca))
    return EtcdLog(urls, settings.store_prefix, node_id, address=address, context=_tls_context(settings))


def create_etcd_client(settings: DaemonSettings, store: str, timeout: float = 10.0) -> EtcdClient:
    """Create a client for the etcd:// address `store`, using the configured certificates. Raises InvalidArgument."""
    settings = with_store_certificates(settings)
    return EtcdClient(etcd_urls(store, tls=bool(settings.store_ca)), _tls_context(settings), timeout)


def _tls_context(settings: DaemonSettings) -> ssl.SSLContext:
    if not settings.store_ca:
        return tls_trust.system_tls_client_context()
    try:
        context = tls_trust.create_tls_client_context(settings.store_ca)
        if settings.store_cert:
            context.load_cert_chain(settings.store_cert, settings.store_key)
    except (OSError, ssl.SSLError) as error:
        raise InvalidArgument(f"failed to load the etcd certificates: {error}") from None
    return context
