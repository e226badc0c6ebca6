"""Updates the services that use a Traefik middleware of another service when its definition changes."""

from __future__ import annotations

from collections.abc import Iterable

from common.model import Service, User
from common.traefik.shared_middlewares import MiddlewareLabels
from common.web.service_routes import defined_traefik_middlewares
from manager.loops.base import Requeue
from manager.store.base import Change, ObjectChange, PutObject, StoredObject, StoreView
from manager.validation.admission import refresh_traefik_middlewares

_ALL_MIDDLEWARES = "."  # cannot be a middleware's name


class TraefikMiddlewareLoop:
    """Reconciles by middleware name. Users matter because their stacks decide where a service can find a middleware."""

    name = "traefik middlewares"
    serial = True  # one service can use several middlewares
    kinds = (Service, User)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        if isinstance(change.object, User):
            return (_ALL_MIDDLEWARES,)
        old, new = _definitions(change.before), _definitions(change.after)
        return sorted(name for name in old.keys() | new.keys() if old.get(name) != new.get(name))

    def start(self, view: StoreView) -> Iterable[str]:
        return sorted(view.sizes(Service, "uses_middleware"))

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        if key == _ALL_MIDDLEWARES:
            return [Requeue(name, view.now) for name in self.start(view)]
        services = (service for service in view.find(Service, "uses_middleware", key) if not service.pending_delete)
        return [PutObject(new) for old in services if (new := refresh_traefik_middlewares(view, old)) != old]


def _definitions(service: StoredObject | None) -> dict[str, tuple[MiddlewareLabels, str]]:
    """Return each middleware's labels, and the role that deployed them."""
    if not isinstance(service, Service) or service.pending_delete:
        return {}
    roles = service.spec.middleware_roles
    return {name: (labels, roles.get(name, "")) for name, labels in defined_traefik_middlewares(service.spec).items()}
