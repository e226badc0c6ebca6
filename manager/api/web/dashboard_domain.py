"""Endpoints that show, enable and disable the dashboard's domain."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.auth import caller
from common.ids import random_object_id
from common.model import Cluster
from common.model.base import Spec
from common.model.dashboard_domain import DashboardDomain
from common.responses.dashboard_domain import DashboardDomainJson
from manager.api.base import Endpoints
from manager.state.web.dashboard_domain import get_dashboard_domain
from manager.store.base import Change, PutObject, StoreView
from manager.validation.dashboard_domain import parse_allow_list, parse_dashboard_hostname

PATH = "/shoal/v1/cluster/dashboard"


class DashboardDomainRequest(Spec, frozen=True, kw_only=True):
    """A request to enable or change the domain. If `allow` is None, the allow list is left unchanged."""

    hostname: str = ""
    allow: list[str] | None = None


class DashboardDomainApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.show), web.post(PATH, self.enable), web.delete(PATH, self.disable)]

    async def show(self, _: web.Request) -> web.Response:
        domain = get_dashboard_domain(self._context.store.view())
        response: DashboardDomainJson = {
            "IsEnabled": domain is not None,
            "Hostname": domain.hostname if domain else "",
            "URL": domain.url if domain else "",
        }
        if caller.current_caller().role == caller.ADMIN:
            response["Allow"] = domain.allow if domain else []
        return http.json_response(response)

    async def enable(self, request: web.Request) -> web.Response:
        body = await http.read_json(request, DashboardDomainRequest)
        hostname = parse_dashboard_hostname(body.hostname)
        allow = None if body.allow is None else parse_allow_list(body.allow)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            domain = get_dashboard_domain(view)
            if domain is None or domain.hostname != hostname:
                domain = DashboardDomain(hostname=hostname, allow=domain.allow if domain else [], id=random_object_id())
            if allow is not None:
                domain = replace(domain, allow=allow)
            return _store_domain(view, domain), None

        return await self._commit_and_respond(build)

    async def disable(self, _: web.Request) -> web.Response:
        return await self._commit_and_respond(lambda view: (_store_domain(view, None), None))


def _store_domain(view: StoreView, domain: DashboardDomain | None) -> list[Change]:
    (cluster,) = view.all(Cluster)
    if cluster.dashboard_domain == domain:
        return []
    return [PutObject(replace(cluster, dashboard_domain=domain))]
