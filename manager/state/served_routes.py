"""Lists the routes to show to users. Servers do not serve automatic `localhost` routes (manager/dispatcher/endpoints.py)."""

from __future__ import annotations

from common.model import Node, ServiceSpec, WebRoute
from common.web.service_routes import all_web_routes, explicit_web_routes
from manager.store.base import StoreView


def served_web_routes(view: StoreView, spec: ServiceSpec) -> tuple[WebRoute, ...]:
    has_only_servers = 0 < view.size(Node, "server", "true") == view.count(Node)
    return explicit_web_routes(spec) if has_only_servers else all_web_routes(spec)
