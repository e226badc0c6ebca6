"""Lists the wildcard certificates that preview groups hold for their previews."""

from __future__ import annotations

from common.model import Cluster, PreviewGroup
from common.web.service_routes import is_private_hostname
from manager.store.base import StoreView


def preview_groups_by_wildcard(view: StoreView) -> dict[str, PreviewGroup]:
    """Return the groups by *.DOMAIN. Only DNS-01 can validate a wildcard, so there are none without it."""
    if not any(cluster.web.dns for cluster in view.all(Cluster)):
        return {}
    groups = (group for group in view.all(PreviewGroup) if group.spec.domain)
    return {f"*.{group.spec.domain}": group for group in groups if not is_private_hostname(group.spec.domain)}
