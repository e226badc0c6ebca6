"""Copies the cluster setting that enables routes from Traefik labels into each service's spec.

Code that reads a spec therefore does not need the setting. Changing the setting updates the services, so that their tasks join
the ingress network.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from common.model import Cluster, Service, ServiceSpec
from common.web.service_routes import is_traefik_label, traefik_routes
from manager.state.slots import is_job
from manager.state.specs import apply_service_spec
from manager.store.base import Put, View


def apply_traefik_setting(view: View, spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` with its `traefik` flag derived from the current setting."""
    return _with_traefik_flag(spec, enabled=any(cluster.web.traefik for cluster in view.all(Cluster)))


def traefik_setting_updates(view: View, *, enabled: bool) -> Iterator[Put]:
    """Yield the service updates that result from changing the setting to `enabled`."""
    for service in view.all(Service):
        spec, previous = _with_traefik_flag(service.spec, enabled=enabled), service.previous_spec
        previous = previous and _with_traefik_flag(previous, enabled=enabled)
        if (spec, previous) != (service.spec, service.previous_spec):
            changed = replace(service, spec=spec) if is_job(service) else apply_service_spec(service, spec)
            yield Put(replace(changed, previous_spec=previous, stopped=service.stopped))


def traefik_label_warnings(view: View, spec: ServiceSpec) -> Iterator[str]:
    """Yield warnings about Traefik labels that are enabled but not understood."""
    if apply_traefik_setting(view, spec).traefik:
        routes = traefik_routes(spec)
        yield from routes.notes
        if routes.notes and not routes.routes:
            yield "no routes were created from its Traefik labels"


def _with_traefik_flag(spec: ServiceSpec, *, enabled: bool) -> ServiceSpec:
    container = spec.task_template.container_spec
    labels = (*spec.labels, *(container.labels if container else ()))
    return replace(spec, traefik=enabled and any(map(is_traefik_label, labels)))
