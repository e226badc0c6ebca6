"""Service endpoints. They change the desired state, and the control loops run the tasks."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Any

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.filters import QueryFilters
from common.errors import InvalidArgument, VersionConflict
from common.ids import random_object_id
from common.model import EndpointSpec, Node, Service, ServiceSpec, Task, TaskState
from common.text.random_names import random_name
from manager.api import serializers
from manager.api.base import Endpoints
from manager.api.images import registry_auth
from manager.api.networks.ports import local_port_owners
from manager.api.rollout_configs import without_shown_defaults
from manager.api.services import reference_filters
from manager.api.services.confined_specs import merge_client_spec, with_default_network
from manager.api.services.deploy_progress import progress_json
from manager.api.services.docker_clients import is_docker_cli
from manager.api.services.update_plan import plan_direct_update
from manager.api.web.web import service_urls
from manager.context import Context
from manager.loops.tasks.reaper import service_removal_changes
from manager.loops.updates.rollback import describe_shared_rollback, roll_back_service
from manager.scheduling.scheduler.balance import unmovable_reason
from manager.stacks.deploys.data_writers import record_direct_update
from manager.stacks.deploys.plan_id import StalePlan, check_plan_confirmed
from manager.stacks.rollbacks.rotated_service import find_restored_values, keep_rotated_values
from manager.stacks.services.rerun import retry_with_new_credentials
from manager.stacks.variables.rotated_values import describe_restored_values
from manager.state.images import cluster_credentials
from manager.state.lookup import require_object
from manager.state.services.health import ServiceHealth, assess_health, describe_service_wait
from manager.state.services.port_conflicts import describe_port_conflict, find_port_conflicts
from manager.state.tasks.held_containers import keep_holds_unless_replaced
from manager.state.tasks.silent_tasks import is_unreachable
from manager.state.tasks.slots import desired_replicas, has_job_mode, service_mode_name
from manager.state.tasks.task_counts import count_service_tasks
from manager.state.vault import Vault
from manager.state.volumes.docker_volumes import list_uncopied_volumes
from manager.store.base import Change, PutObject, StoreView
from manager.validation.admission import admit_new_service, admit_service_update
from manager.validation.autoscale import check_manual_scaling
from manager.validation.inactive_settings import describe_inactive_settings
from manager.validation.spec_warnings import spec_warnings

FILTERS = ("id", "label", "mode", "name", *reference_filters.FILTERS)
MAX_INLINE_SERVICES = 200  # longer lists are built in another thread
_HEALTH_KEYS = {name: name.title().replace("_", "") for name in ServiceHealth.__struct_encode_fields__}


class ServicesApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/services", self.list),
            web.post("/services/create", self.create),
            web.get("/services/{id}", self.inspect),
            web.post("/services/{id}/update", self.update),
            web.delete("/services/{id}", self.remove),
        ]

    async def list(self, request: web.Request) -> web.Response:
        """`GET /services?status=true`: Adds a `Health` object to each service, unless the `User-Agent` starts with
        `Docker-Client/`:

        * `State`: `well`: the service matches its spec, or was stopped on purpose. `changing`: it is converging. `troubled`: it
          is blocked. `failing`: its tasks fail repeatedly. `failed`: it needs intervention, for example because its update is
          paused or a failed task will not be restarted.
        * `Why`: the reason for the state.
        * `Wanted`, `Running`: the numbers of desired and running tasks.
        * `Ready`: the number of tasks that run the current spec and are healthy, plus those in `Done`.
        * `Done`: the number of tasks that have completed successfully and will not restart.
        * `DependencyStopped`: whether the tasks wait for a dependency that is stopped.
        * `DependencyFailed`: whether the tasks wait for a [dependency](services.md#startup-order) that has failed.

        With `status=true&revision=N`, each service that is part of revision `N` of its stack also has a `Progress` object,
        which describes its deploy in that revision. The object has an `Error`, the `TaskID` of a failed or slow task, and one
        of these values as `State`:

        * `deploying`: The service is starting, updating, waiting or stopped.
        * `stable`: The service has worked for its monitor period.
        * `completed`: The service has exited successfully.
        * `skipped`: The service is a migration, which did not run because the revision is a rollback.
        * `failed`: The service or one of its dependencies has failed, and the service has not been rolled back. It can still
          become stable.
        * `rolled back`: The service runs its last stable version again.
        * `superseded`: The service was changed or removed before it had a result.
        """
        filters = QueryFilters.parse(request.query.get("filters"), FILTERS)
        view = self._context.view
        ids, status = reference_filters.matching_service_ids(view, filters), http.query_bool(request, "status")
        matches = [s for s in view.all(Service) if _matches_filters(s, filters) and (ids is None or s.id in ids)]
        # Docker's client discards the health, which costs more than the rest of an entry.
        health = status and not is_docker_cli(request.headers.get("User-Agent", ""))
        serialize = partial(_list_json, status=status, health=health, revision=http.query_int(request, "revision"))
        if len(matches) <= MAX_INLINE_SERVICES:
            return http.json_response(serialize(view, matches))
        return http.json_response(await asyncio.to_thread(serialize, self._context.frozen_view(), matches))

    async def inspect(self, request: web.Request) -> web.Response:
        view = self._context.view
        service = require_object(view, Service, request.match_info["id"])
        defaults = http.query_bool(request, "insertDefaults")
        waits, urls = describe_service_wait(view, service), service_urls(view, service)
        raw = serializers.service_json(service, defaults=defaults, wait_reason=waits, urls=urls)
        return http.json_response(
            raw | _explanation_json(view, service) if http.query_bool(request, "explain") else raw
        )

    async def create(self, request: web.Request) -> web.Response:
        body = await http.read_json(request, ServiceSpec)
        id = random_object_id()
        credentials = registry_auth.credentials_for_create(self._context.vault, id, body, request)

        def build(view: StoreView) -> tuple[Sequence[Change], list[str]]:
            spec = body if body.name else replace(body, name=_generate_name(view))
            view, spec, network = with_default_network(view, spec)
            service = replace(admit_new_service(view, id, spec), credentials=credentials)
            service = replace(service, uncopied_volumes=list_uncopied_volumes(view, service.spec))
            return [*network, PutObject(service)], [*spec_warnings(view, service.spec)]

        warnings = await _request_warnings(self._context, request, body)
        warnings += await self._context.transact(build, in_thread=await http.has_large_body(request))
        return http.json_response({"ID": id, "Warnings": warnings or None}, 201)

    async def update(self, request: web.Request) -> web.Response:
        body = await http.read_json(request, ServiceSpec)
        version = http.required_query_int(request, "version")
        rollback = request.query.get("rollback", "")
        if rollback not in ("", "previous"):
            raise InvalidArgument(f"unrecognized rollback option {rollback}")
        confirmed_plan = request.query.get("plan")
        vault = self._context.vault

        def build(view: StoreView) -> tuple[Sequence[Change], list[str]]:
            service = require_object(view, Service, request.match_info["id"])
            if not service.respecified_at < version <= service.version.index:
                if confirmed_plan is not None:
                    raise StalePlan(service.spec.name)
                raise VersionConflict("update out of sequence", ("service", service.id))
            auth, old_auth = registry_auth.credentials_for_update(
                vault, service, body, request, rollback=bool(rollback)
            )
            updated, related = admit_update_request(view, service, body, request, version, vault)
            if confirmed_plan is not None:
                plan = plan_direct_update(view, vault, updated, related, is_rollback=bool(rollback))
                check_plan_confirmed(view, vault, plan, [*related, PutObject(updated)], confirmed_plan)

            updated = replace(updated, credentials=auth, previous_credentials=old_auth)
            changes = [*related, PutObject(updated), *retry_with_new_credentials(view, service, updated)]
            notes = [*spec_warnings(view, updated.spec), *_shared_rollback_warnings(related)]
            if rollback and (names := find_restored_values(vault, view, changes)):
                notes.append(describe_restored_values(names))
            return changes, notes

        warnings = await _request_warnings(self._context, request, body)
        warnings += await self._context.transact(build, in_thread=await http.has_large_body(request))
        return http.json_response({"Warnings": warnings or None})

    async def remove(self, request: web.Request) -> web.Response:
        def build(view: StoreView) -> tuple[Sequence[Change], str]:
            service = require_object(view, Service, request.match_info["id"])
            return [*service_removal_changes(view, service), *record_direct_update(view, service)], service.id

        events = self._context.store.watch()
        id = await self._context.transact(build)
        while self._context.view.get(Service, id) is not None:  # the reaper removes large services in batches
            await anext(events)
        return http.empty_response(200)


def admit_update_request(
    view: StoreView, service: Service, body: ServiceSpec, request: web.Request, version: int, vault: Vault
) -> tuple[Service, list[Change]]:
    """Return the service after an update or rollback, and the changes to other objects, such as its default network."""
    if request.query.get("rollback"):
        rollback = roll_back_service(view, service, keep_values=partial(keep_rotated_values, vault))
        updated = rollback.service
        related = [change for change in rollback.changes if change.object is not updated]
    else:
        spec = merge_client_spec(view, service.spec, body, request.headers.get("User-Agent", ""))
        spec = without_shown_defaults(service, spec)
        check_manual_scaling(service, spec, version)
        view, spec, related = with_default_network(view, spec, service.spec)
        updated = admit_service_update(view, service, spec)

    updated, holds = keep_holds_unless_replaced(view, service, updated)
    return updated, [*related, *holds]


def _shared_rollback_warnings(related: Sequence[Change]) -> list[str]:
    others = (change.object for change in related if isinstance(change.object, Service))
    return [describe_shared_rollback(other) for other in others]


async def _request_warnings(context: Context, request: web.Request, spec: ServiceSpec) -> list[str]:
    return [
        *http.unknown_field_warnings(request),
        *await _port_conflict_warnings(context, request, spec),
        *describe_inactive_settings(context.view, spec),
    ]


async def _port_conflict_warnings(context: Context, request: web.Request, spec: ServiceSpec) -> list[str]:
    """Return warnings about newly published ports that are already in use on this node."""
    ports, view = (spec.endpoint_spec or EndpointSpec()).ports, context.store.view()
    node = view.get(Node, context.node_id)
    conflicts = find_port_conflicts(view, ports, await local_port_owners(request)) if node and ports else ()
    return [describe_port_conflict(view, node, [port], owner) for port, owner in conflicts if node]


def _generate_name(view: StoreView) -> str:
    attempt = 0
    while view.find(Service, "name", name := random_name(attempt)):
        attempt += 1
    return name


def _matches_filters(service: Service, filters: QueryFilters) -> bool:
    return (
        filters.matches_prefix("id", service.id)
        and filters.matches_prefix("name", service.spec.name)
        and filters.matches_exact("mode", service_mode_name(service))
        and filters.matches_labels(service.spec.labels)
    )


def _list_json(
    view: StoreView, services: Sequence[Service], *, status: bool, health: bool, revision: int | None
) -> list[dict[str, Any]]:
    entries = []
    for service in services:
        wait_reason = describe_service_wait(view, service) if service.update_status else ""
        raw = serializers.service_json(service, wait_reason=wait_reason, urls=service_urls(view, service))
        if status:
            raw["ServiceStatus"] = _task_counts(view, service)
        if health:
            raw |= _health_json(view, service, revision)
        entries.append(raw)
    return entries


def _health_json(view: StoreView, service: Service, revision: int | None) -> dict[str, Any]:
    health = assess_health(view, service)
    raw: dict[str, Any] = {"Health": {_HEALTH_KEYS[name]: value for name, value in serializers.to_json(health).items()}}
    if revision and (progress := progress_json(view, service, health, revision)):
        raw["Progress"] = progress
    return raw


def _explanation_json(view: StoreView, service: Service) -> dict[str, str]:
    """Return human-readable notes on how the service is rebalanced and which registry credentials it uses."""
    reason = unmovable_reason(service)
    return {
        "Rebalancing": f"tasks are not moved: {reason}" if reason else "tasks can be moved",
        "RegistryAccount": ", ".join(
            map(cluster_credentials.describe_credentials, cluster_credentials.credentials_for_service(view, service))
        ),
    }


def _task_counts(view: StoreView, service: Service) -> dict[str, int]:
    """Count tasks as Docker does. Stopping tasks count as running, and completed tasks do not reduce a set replica count."""
    desired = 0 if service.stopped else desired_replicas(service.spec.mode)
    completed = count_service_tasks(view, service).done if has_job_mode(service) else 0
    if desired is None:
        counts = count_service_tasks(view, service)
        desired = counts.desired - counts.done

    tasks = view.find(Task, "service", service.id)
    running = sum(task.status.state is TaskState.RUNNING for task in tasks if not is_unreachable(view, task))
    return {"RunningTasks": running, "DesiredTasks": desired, "CompletedTasks": completed}
