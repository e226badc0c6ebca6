"""Lists the routes to show to users. Servers and development nodes do not serve automatic `localhost` routes."""

from __future__ import annotations

from common.model import Node, ServiceSpec, WebRoute
from common.web.service_routes import all_web_routes, explicit_web_routes
from manager.store.base import StoreView


def served_web_routes(view: StoreView, spec: ServiceSpec) -> tuple[WebRoute, ...]:
    is_declared_only = 0 < view.size(Node, "declared routes only", "true") == view.count(Node)
    return explicit_web_routes(spec) if is_declared_only else all_web_routes(spec)
