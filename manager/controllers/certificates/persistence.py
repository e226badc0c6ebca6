"""Commits certificate and ACME account changes as the leader, retrying on version conflicts."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from msgspec.structs import replace

from common.model import Cluster, WebCertificate, WebConfig
from common.model.web import WEB_SECRET_CONTEXTS
from manager.state.web.web_certificates import get_web_config
from manager.store.base import Change, PutObject, Store
from manager.store.retry import commit_with_retry

ACCOUNT_KEY_SEAL_ID, BINDING_KEY_SEAL_ID, DNS_SETTINGS_SEAL_ID = (
    WEB_SECRET_CONTEXTS["sealed_account_key"],
    WEB_SECRET_CONTEXTS["sealed_binding_key"],
    WEB_SECRET_CONTEXTS["sealed_dns"],
)


async def update_certificate(store: Store, id: str, change: Callable[[WebCertificate], Iterable[Change]]) -> None:
    """Commit `change` to a certificate, unless it has been deleted."""
    await commit_with_retry(
        store, lambda view: change(cert) if (cert := view.get(WebCertificate, id)) else (), leading=True
    )


async def update_web_config(store: Store, change: Callable[[WebConfig], WebConfig]) -> WebConfig:
    await commit_with_retry(
        store, lambda view: [PutObject(replace(c, web=change(c.web))) for c in view.all(Cluster)], leading=True
    )
    return get_web_config(store.view())
