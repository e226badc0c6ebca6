"""Requests the removal of a stack or of some of its services, and shows the managers' progress."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from cli.api.client import DaemonClient
from cli.api.clock import PollTimer
from cli.api.errors import ApiError
from cli.api.urls import stack_api_path, with_query
from cli.escape import escape_control_chars
from cli.names.services import Service, compose_service_name
from cli.names.volumes import find_volume_stack, survey_volumes
from cli.show.prompt import confirm
from cli.show.status_area import StatusLines
from cli.stack.commit.plan import print_plan_notes
from common.compose.names import SERVICE_ID_LABEL, STACK_LABEL
from common.compose.service_names import display_service_name, is_pre_start_job
from common.volume_retention import VolumeScope

if TYPE_CHECKING:
    from cli.stack.service_selection import ServiceSelector
    from common.responses.plans import Plan, Step

REMOVAL_POLL_INTERVAL = 0.3  # seconds
CONTAINER_REMOVAL_TIMEOUT = 60.0  # seconds for the node to delete the containers after the last task has stopped
VOLUME_REMOVAL_TIMEOUT = 10.0  # seconds to wait for an unused volume to be removed


def remove_stack(
    client: DaemonClient,
    name: str,
    *,
    volumes: bool = False,
    timeout: int | None = None,
    prompt: bool = False,
    volume_scope: VolumeScope | None = None,
    files: Mapping[str, Any] | None = None,
    selected: Sequence[str] | None = None,
    remove_orphans: bool = False,
) -> None:
    """Remove what `files`, the JSON form of CommandFiles, cover of a stack, and show the progress. Raises ApiError if it does not exist.

    If `timeout` is given, tasks are killed that many seconds after their stop signal. With `prompt`, the user has to confirm the
    deletion of the volumes. The services that are not `selected` can return to their anonymous volumes.
    """
    listed = client.get("/services", filters={"label": [f"{STACK_LABEL}={name}"]})
    body: dict[str, Any] = {"Volumes": volumes, "Timeout": timeout}
    if files is not None:
        body |= {"Files": files, "SelectedServices": selected, "RemoveOrphans": remove_orphans}
    _remove_within_scope(client, name, body, listed, volume_scope, prompt=prompt)


def remove_services(
    client: DaemonClient,
    stack: str,
    services: list[Service],
    *,
    volumes: bool = False,
    anonymous_volumes: bool = False,
    volume_scope: VolumeScope | None = None,
    dependents: Sequence[Service] = (),
    selected: Sequence[str] | None = None,
    timeout: int | None = None,
    prompt: bool = False,
) -> None:
    """Remove some of a stack's services and show the progress. `volumes` stands for the named ones that only they use."""
    body = {
        "Services": [service["Spec"]["Name"] for service in services],
        "Dependents": [service["Spec"]["Name"] for service in dependents],
        "Volumes": volumes,
        "AnonymousVolumes": anonymous_volumes,
        "Timeout": timeout,
    }
    if selected is not None:
        body["SelectedServices"] = [*selected]
    _remove_within_scope(client, stack, body, [*services, *dependents], volume_scope, prompt=prompt)


def _remove_within_scope(
    client: DaemonClient,
    stack: str,
    body: dict[str, Any],
    listed: list[Service],
    scope: VolumeScope | None,
    *,
    prompt: bool,
) -> None:
    if scope is not None:
        body = {**body, "VolumeScope": scope.as_json()}
    confirmed_id = None
    if prompt:
        planned = _plan_removal(client, stack, body)
        _confirm_volume_deletion(client, stack, _list_step_names(planned, "volume"))
        confirmed_id = planned.get("ID")

    plan: Plan = client.post(with_query(stack_api_path(stack, "down"), {"plan": confirmed_id}), body)
    _wait_for_removal(client, stack, plan, listed)


def _plan_removal(client: DaemonClient, stack: str, body: dict[str, Any]) -> Plan:
    plan: Plan = client.post(stack_api_path(stack, "down/plan"), body)
    return plan


def _list_step_names(plan: Plan, kind: str) -> list[str]:
    return [step["Name"] for step in plan["Steps"] if step["Kind"] == kind]


def _confirm_volume_deletion(client: DaemonClient, stack: str, names: list[str]) -> None:
    """Name the volumes that the removal deletes. Raises SilentExit if the user declines."""
    lines = [f"This deletes the data of these volumes of stack {stack}, on all nodes of the cluster at {client.host}:"]
    lines += [f"  {name}" for name in (*names, "any anonymous volumes")]
    confirm(False, "\n".join(map(escape_control_chars, lines)))


def remove_with_dependents(
    client: DaemonClient,
    stack: str,
    services: list[Service],
    *,
    volumes: bool,
    volume_scope: VolumeScope | None,
    timeout: int | None,
    prompt: bool,
    selector: ServiceSelector,
) -> None:
    """Remove services, their `pre_start` jobs and, first, their dependents. Dependents keep their volumes."""
    listed = client.get("/services", filters={"label": [f"{STACK_LABEL}={stack}"]})
    services = _with_pre_start_jobs(services, listed)
    enabled = selector.list_selected_keys()
    remove_services(
        client,
        stack,
        services,
        volumes=volumes,
        anonymous_volumes=volumes,
        volume_scope=volume_scope,
        dependents=selector.select_dependents(services),
        selected=None if enabled is None else sorted({*enabled, *map(compose_service_name, services)}),
        timeout=timeout,
        prompt=prompt,
    )


def _with_pre_start_jobs(services: list[Service], listed: list[Service]) -> list[Service]:
    keys = [compose_service_name(service) for service in services]
    others = (service for service in listed if compose_service_name(service) not in keys)
    jobs = [job for job in others if any(is_pre_start_job(compose_service_name(job), key) for key in keys)]
    return [*services, *jobs]


def _wait_for_removal(client: DaemonClient, name: str, plan: Plan, listed: list[Service]) -> None:
    """Show the progress of the plan's steps in stack `name`. `listed` holds its services from before the removal."""
    print_plan_notes(plan)
    shown = {("service", service["Spec"]["Name"]): _display_name(service) for service in listed}
    steps: list[Step] = [
        {**step, "Name": shown.get((step["Kind"], step["Name"]), step["Name"])} for step in plan["Steps"]
    ]
    services = [step["Name"] for step in steps if step["Kind"] == "service"]
    lines = StatusLines(f"{step['Kind']} {step['Name']}" for step in steps)

    _wait_for_tasks_to_stop(client, name, services, listed, lines)
    for step in steps:
        if step["Kind"] not in ("service", "volume"):  # These were in use until the services stopped.
            lines.set_status(f"{step['Kind']} {step['Name']}", "removed", "green")

    volumes = [step["Name"] for step in steps if step["Kind"] == "volume"]
    obstacles = _find_removal_obstacles(client) if volumes else {}
    for volume in volumes:
        reason = obstacles.get(volume) or _wait_for_volume_removal(client, name, volume)
        status = (reason, "yellow") if reason else ("removed", "green")
        lines.set_status(f"volume {volume}", *status)
    lines.finish()


def _wait_for_tasks_to_stop(
    client: DaemonClient, stack: str, services: list[str], listed: list[Service], lines: StatusLines
) -> None:
    """Wait until the services with these display names, their tasks and their containers on this node are deleted."""
    names = {service["ID"]: _display_name(service) for service in listed}  # by ID, since the names may be reused
    deadline = client.clock.monotonic() + CONTAINER_REMOVAL_TIMEOUT
    timer = PollTimer(client.clock, REMOVAL_POLL_INTERVAL)
    while services:
        filters = {"label": [f"{STACK_LABEL}={stack}"]}
        remaining = _find_stopping_services(client, filters, names)
        if remaining.keys() & services:
            deadline = client.clock.monotonic() + CONTAINER_REMOVAL_TIMEOUT
        stopped = set(services) - remaining.keys()
        if stopped and client.clock.monotonic() < deadline:
            for id in _find_services_with_containers(client, filters) & names.keys():
                remaining.setdefault(names[id], "deleting its containers")

        for service in services:
            if service in remaining:
                lines.set_status(f"service {service}", remaining[service] or "stopping", "yellow")
            else:
                lines.set_status(f"service {service}", "removed", "green")
        services = [service for service in services if service in remaining]
        if services:
            timer.sleep()


def _find_stopping_services(
    client: DaemonClient, filters: dict[str, list[str]], names: Mapping[str, str]
) -> dict[str, str]:
    """Return the reason, or "", for each service that is being stopped or still has tasks. `names` maps IDs to display names."""
    existing = client.get("/services", filters=filters, status=True)
    reasons = {service["ID"]: service["Health"]["Why"] for service in existing if service.get("Stopped")}
    if names.keys() - reasons.keys():
        for task in client.get("/tasks", filters=filters):
            reasons.setdefault(task["ServiceID"], "")
    return {names[id]: reason for id, reason in reasons.items() if id in names}


def _find_services_with_containers(client: DaemonClient, filters: dict[str, list[str]]) -> set[str]:
    """Return the IDs of the services that have containers on the connected node.

    A node deletes a container only after its task. Until then, the container's volumes and image are in use.
    """
    try:
        containers = client.get("/containers/json", all=True, filters=filters)
    except ApiError:  # the user's role may not allow it, and the removal completes regardless
        return set()
    return {container["Labels"].get(SERVICE_ID_LABEL, "") for container in containers}


def _display_name(service: Service) -> str:
    return display_service_name(service["Spec"]["Name"], service["Spec"].get("Labels") or {})


def _find_removal_obstacles(client: DaemonClient) -> dict[str, str]:
    """Return, by name, why a requested removal would leave a volume on any node."""
    try:
        survey = survey_volumes(client, sizes=False)
    except ApiError:  # the removal completes regardless
        return {}

    unreachable = {failure["Node"] for failure in survey["Unreachable"]}
    obstacles = {}
    for volume in survey["Volumes"]:
        if nodes := sorted(unreachable.intersection(volume.get("Removing", ()))):
            obstacles[volume["Name"]] = f"removal is pending on {', '.join(nodes)}, which did not respond"
        elif containers := [each for each in volume.get("Containers", ()) if each["ID"] and not each["Service"]]:
            obstacles[volume["Name"]] = (
                f"kept, because container {containers[0]['Name']} on {containers[0]['Node']} mounts it"
            )
    return obstacles


def _wait_for_volume_removal(client: DaemonClient, stack: str, volume: str) -> str:
    """Return why this node still has the volume after the timeout, or "". Nodes that are down remove it when they return."""
    timer = PollTimer(client.clock, REMOVAL_POLL_INTERVAL)
    while True:
        creator = find_volume_stack(client, volume)
        if creator is None:
            return ""
        if timer.elapsed >= VOLUME_REMOVAL_TIMEOUT:
            break
        timer.sleep()

    if creator != stack:
        return f"kept, because the stack did not create it: to delete it, run `shoal volume rm --cluster {volume}`"
    return "will be removed when it is no longer in use"
