"""Updates the services that have Traefik labels when routing from those labels is enabled or disabled."""

from __future__ import annotations

from collections.abc import Iterator

from common.errors import Conflict, ShoalError
from common.model import Cluster, Service
from manager.state.overlay_view import UncommittedChangesView
from manager.store.base import PutObject, StoreView
from manager.validation.admission import readmit_service
from manager.validation.normalization import uses_traefik_labels


def traefik_setting_updates(view: StoreView, cluster: Cluster) -> Iterator[PutObject]:
    """Yield the service updates that follow from storing `cluster`. Raises Conflict if admission rejects one of them."""
    planned = UncommittedChangesView(view)
    planned.put(cluster)
    for service in view.all(Service):
        if service.pending_delete or service.spec.traefik == uses_traefik_labels(planned, service.spec):
            continue
        try:
            updated = readmit_service(planned, service)
        except ShoalError as error:
            action = "enable" if cluster.web.traefik else "disable"
            raise Conflict(
                f"cannot {action} Traefik labels because of service {service.spec.name}: {error.message}",
                ("service", service.id),
            ) from None
        planned.put(updated)
        yield PutObject(updated)
