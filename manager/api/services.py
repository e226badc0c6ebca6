"""Services: create, list, inspect, update, roll back, remove. Running them is the loops' work."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from aiohttp import web
from msgspec.structs import replace

from common import http
from common.errors import InvalidArgument, VersionConflict
from common.filters import Filters
from common.ids import object_id
from common.model import EndpointSpec, Node, Service, ServiceSpec, Task, TaskState, UpdateStatus
from common.names import random_name
from manager.api import accounts, shapes, uses
from manager.api.context import Context, Endpoints
from manager.api.of_stacks import whole, with_network
from manager.api.ports import held
from manager.api.web import urls
from manager.loops.reaper import removal
from manager.scheduler.balance import why_stays
from manager.scheduler.placement import idle_preferences
from manager.state import logins
from manager.state.health import Health, health, reason
from manager.state.labels import untold
from manager.state.lookup import find
from manager.state.ports import clashes, taken
from manager.state.slots import at_once, is_job, lost, mode, turn
from manager.state.specs import respecified
from manager.state.trials import proven
from manager.store.base import Change, Put, View
from manager.validation.accepted import created, next_iteration, updated
from manager.validation.autoscale import check_number

FILTERS = ("id", "label", "mode", "name", *uses.FILTERS)


class Services(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/services", self.list),
            web.post("/services/create", self.create),
            web.get("/services/{id}", self.inspect),
            web.post("/services/{id}/update", self.update),
            web.delete("/services/{id}", self.remove),
        ]

    async def list(self, request: web.Request) -> web.Response:
        filters = Filters.parse(request.query.get("filters"), FILTERS)
        view = self._context.view
        users, status = uses.users(view, filters), http.flag(request, "status")
        wanted = (s for s in view.all(Service) if _wanted(s, filters) and (users is None or s.id in users))
        return http.answer([_shown(view, service, status=status) for service in wanted])

    async def inspect(self, request: web.Request) -> web.Response:
        view = self._context.view
        service = find(view, Service, request.match_info["id"])
        defaults = http.flag(request, "insertDefaults")
        waits, there = reason(view, service), urls(view, service)
        shown = shapes.service(service, defaults=defaults, waits=waits, urls=there)
        return http.answer(shown | _explained(view, service) if http.flag(request, "explain") else shown)

    async def create(self, request: web.Request) -> web.Response:
        given = await http.body(request, ServiceSpec)
        id = object_id()
        account = accounts.created(self._context.vault, id, given, request)

        def build(view: View) -> tuple[Sequence[Change], None]:
            spec = given if given.name else replace(given, name=_free_name(view))
            view, spec, network = with_network(view, spec)
            return [*network, Put(replace(created(view, id, spec), account=account))], None

        warnings = await _warnings(self._context, request, given)
        await self._context.transact(build)
        return http.answer({"ID": id, "Warnings": warnings or None}, 201)

    async def update(self, request: web.Request) -> web.Response:
        given = await http.body(request, ServiceSpec)
        seen = http.required_number(request, "version")
        back = request.query.get("rollback", "")
        if back not in ("", "previous"):
            raise InvalidArgument(f"unrecognized rollback option {back}")

        def build(view: View) -> tuple[Sequence[Change], None]:
            service = find(view, Service, request.match_info["id"])
            if not service.respecified_at < seen <= service.version.index:
                raise VersionConflict("update out of sequence", ("service", service.id))
            account, before = accounts.updated(self._context.vault, service, given, request, back=bool(back))
            if back:
                return [Put(replace(rolled_back(view, service), account=account, previous_account=before))], None
            spec = whole(view, service.spec, given, request.headers.get("User-Agent", ""))
            check_number(service, spec, seen)
            view, spec, network = with_network(view, spec, service.spec)
            return [
                *network,
                Put(replace(updated(view, service, spec), account=account, previous_account=before)),
            ], None

        warnings = await _warnings(self._context, request, given)
        await self._context.transact(build)
        return http.answer({"Warnings": warnings or None})

    async def remove(self, request: web.Request) -> web.Response:
        def build(view: View) -> tuple[Sequence[Change], str]:
            service = find(view, Service, request.match_info["id"])
            return removal(view, service), service.id

        events = self._context.store.watch()
        id = await self._context.transact(build)
        while self._context.view.get(Service, id) is not None:  # it is large: the reaper goes on
            await anext(events)
        return http.empty(200)


async def _warnings(context: Context, request: web.Request, spec: ServiceSpec) -> list[str]:
    taken = await _taken(context, request, spec)
    return [*http.ignored(request), *idle_preferences(spec.task_template), *taken, *untold(context.store.view(), spec)]


async def _taken(context: Context, request: web.Request, spec: ServiceSpec) -> list[str]:
    """Warnings about published ports that are no service's yet, and that something else has on this node."""
    ports, view = (spec.endpoint_spec or EndpointSpec()).ports, context.store.view()
    node = view.get(Node, context.node_id)
    found = clashes(view, ports, await held(request)) if node and ports else ()
    return [taken(view, node, [port], who) for port, who in found if node]


def rolled_back(view: View, service: Service) -> Service:
    if (spec := proven(service)) is None:
        raise InvalidArgument(f"service {service.spec.name} does not have a previous spec", ("service", service.id))
    status = UpdateStatus(state="rollback_started", started_at=view.now, message="manually requested rollback")
    back = next_iteration(view, service, respecified(service, spec))
    back = replace(back, cleared=turn(back))  # whoever goes back does not wait for others
    previous = None if service.trial else service.spec  # nobody approved that one
    return replace(back, previous_spec=previous, update_status=None if is_job(service) else status)


def _free_name(view: View) -> str:
    attempt = 0
    while view.find(Service, "name", name := random_name(attempt)):
        attempt += 1
    return name


def _wanted(service: Service, filters: Filters) -> bool:
    return (
        filters.prefix("id", service.id)
        and filters.prefix("name", service.spec.name)
        and filters.exact("mode", mode(service))
        and filters.labels(service.spec.labels)
    )


def _shown(view: View, service: Service, *, status: bool) -> dict[str, Any]:
    shown = shapes.service(service, waits=reason(view, service), urls=urls(view, service))
    if status:
        now = health(view, service)
        shown["Health"] = {name.capitalize(): value for name, value in shapes.builtins(now).items()}
        shown["ServiceStatus"] = _counted(view, service, now)
    return shown


def _explained(view: View, service: Service) -> dict[str, str]:
    """What the cluster does for it beside its spec, for people."""
    why = why_stays(service)
    return {
        "Rebalancing": f"tasks stay: {why}" if why else "tasks may move",
        "RegistryAccount": ", ".join(map(logins.in_words, logins.of_service(view, service))),
    }


def _counted(view: View, service: Service, now: Health) -> dict[str, int]:
    """As Docker counts: what still stops runs, and what is done is wanted."""
    number, tasks = 0 if service.stopped else at_once(service.spec.mode), view.find(Task, "service", service.id)
    return {
        "RunningTasks": sum(task.status.state is TaskState.RUNNING and not lost(view, task) for task in tasks),
        "DesiredTasks": now.wanted - now.done if number is None else number,
        "CompletedTasks": now.done if is_job(service) else 0,
    }
