"""The endpoints that show the names from a service's `hostnames_from`, and that poll the list immediately."""

from __future__ import annotations

from aiohttp import web

from common.api import http
from common.api.response_values import timestamp_json
from common.errors import Conflict, NotFound, Unavailable
from common.model import ListedHostname, Service
from common.responses.web import HostnameListJson, ListedHostnameJson
from common.web.hostname_lists import find_listing_route, normalize_list_entry
from manager.api.base import Endpoints
from manager.findings.listed_hostnames import assess_listed_hostname
from manager.hostname_polls import list_pollable_tasks, poll_hostname_list
from manager.state.lookup import require_object
from manager.state.web.listed_hostnames import listed_hostname_id
from manager.store.base import StoreView

PATH = "/shoal/v1/cluster/services/{id}/hostnames"
_NO_LIST = "it declares no route with hostnames_from"


class ListedHostnamesApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.list_hostnames), web.post(f"{PATH}/refresh", self.refresh)]

    async def list_hostnames(self, request: web.Request) -> web.Response:
        service = self._find_service(request)
        view = self._context.store.view()
        if "name" in request.query:
            entries = [_require_entry(view, service, request.query["name"])]
        else:
            entries = sorted(view.find(ListedHostname, "service", service.id), key=lambda entry: entry.hostname)

        error = service.hostname_list.error if service.hostname_list else ""
        body: HostnameListJson = {
            "Error": error if find_listing_route(service.spec) else _NO_LIST,
            "Hostnames": [_hostname_json(view, entry) for entry in entries],
        }
        return http.json_response(body)

    async def refresh(self, request: web.Request) -> web.Response:
        store = self._context.store
        await store.barrier()
        service = self._find_service(request)
        if not find_listing_route(service.spec):
            raise Conflict(f"cannot poll service {service.spec.name}: {_NO_LIST}")
        failure = f"service {service.spec.name} keeps its last list of hostnames"
        if not list_pollable_tasks(store.view(), service.id):
            raise Conflict(f"{failure}, because it has no healthy task: check `shoal service ps {service.spec.name}`")

        await poll_hostname_list(store, self._context.dispatcher.query_loads, service.id)
        status = self._find_service(request).hostname_list
        if status and status.error:
            raise Unavailable(f"{failure}, because polling failed: {status.error}")
        return http.empty_response(204)

    def _find_service(self, request: web.Request) -> Service:
        """Look the service up as the caller, who may then read all of its entries."""
        return require_object(self._context.view, Service, request.match_info["id"])


def _require_entry(view: StoreView, service: Service, name: str) -> ListedHostname:
    entry = view.get(ListedHostname, listed_hostname_id(service.id, normalize_list_entry(name.strip())))
    if entry is None:
        raise NotFound(f"service {service.spec.name} does not list {name!r}, or has not been polled since")
    return entry


def _hostname_json(view: StoreView, entry: ListedHostname) -> ListedHostnameJson:
    state, reason, certificate = assess_listed_hostname(view, entry)
    until = timestamp_json(certificate.not_after) if certificate else None
    return {"Hostname": entry.hostname, "State": state, "Reason": reason, "Until": until}
