"""Turns a service's health and its tasks' port reports into problems, each with a severity and a remedy.

manager/findings/verdict.py adds the problems of routes, DNS records and certificates.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import timedelta
from itertools import islice
from typing import NamedTuple

from common.errors import InvalidArgument
from common.model import Service, Task, TaskState
from common.model.task import UNIX_SOCKET_PORT, ClosedPorts
from common.protocol.checkup import ERROR, WARNING
from common.reasons import Reason
from common.specs.single_node import referenced_service
from common.text.image_reference import parse_reference
from common.text.listening_ports import format_ports
from common.web.service_routes import explicit_web_routes
from manager.state.services.health import CONVERGING, FAILED, FAILING, HEALTHY, ServiceHealth
from manager.state.services.holds import reported_ports
from manager.state.services.kinds import runs_to_completion
from manager.state.services.policy import is_exposed
from manager.state.status.causes import Cause, CauseKind
from manager.state.status.recent_restarts import RecentRestarts
from manager.state.tasks.canary import awaits_approval, is_update_paused
from manager.state.tasks.runs import last_run_error
from manager.state.tasks.sidecars import list_live_tasks, list_sharers
from manager.state.tasks.slots import FAILURE_STATES, has_job_mode, restart_policy, should_task_run
from manager.state.tasks.task_counts import permanently_finished_tasks, tasks_in_phase
from manager.store.base import StoreView

TASKS, UPDATE, PORT, ROUTE, PROXY, DNS, CERTIFICATE = "tasks", "update", "port", "route", "proxy", "dns", "certificate"
FILES = "files"
RELOAD = "reload"
_STAYS_DOWN = "it has no restart policy, so it stays down"
_MAX_SAMPLED_TASKS = 10  # tasks of one version listen on the same ports, so a sample suffices
_SIDECAR_START_TIME = timedelta(seconds=15)  # exceeds the longest interval between a node's port checks


class ServiceProblem(NamedTuple):
    """Describes one problem. `level` is ERROR if something does not work for the service's users, and otherwise WARNING."""

    check: str
    level: str
    text: str
    remedy: str = ""
    is_pending: bool = False  # the first order of a certificate is still running
    secret_id: str = ""  # the secret that holds the affected certificate
    cause: Cause | None = None


def find_task_problem(service: Service, health: ServiceHealth) -> ServiceProblem | None:
    name = service.spec.name
    if health.state not in (HEALTHY, CONVERGING):
        level = ERROR if health.state == FAILING or not health.serving else WARNING
        text = f"service {name} has {health.running} of {health.desired} tasks running: {health.reason}"
        if _lacks_restart_policy(service, health):
            text += f"; {_STAYS_DOWN}"
        return _with_task_remedy(ServiceProblem(TASKS, level, text), service, health)
    if health.cause == Reason.KEEPS_COMPLETING:
        level = ERROR if is_exposed(service.spec) else WARNING
        remedy = "set `restart: on-failure` if the command should run once, or keep it in the foreground"
        return ServiceProblem(TASKS, level, f"service {name}: {health.reason}", remedy)
    if health.cause == Reason.WRONG_PORT:
        remedy = "correct the route's port or the application's listen address, unless it is still starting"
        return ServiceProblem(PORT, WARNING, f"service {name} is {health.reason}", remedy)
    if awaits_approval(service):
        remedy = f"run `shoal service approve {name}` or `shoal service rollback {name}`"
        text = f"an update of service {name} is awaiting approval"
        return ServiceProblem(UPDATE, WARNING, text, remedy, cause=Cause(CauseKind.AWAITS_APPROVAL))
    if service.spec.schedule and (error := last_run_error(service)):
        return ServiceProblem(TASKS, WARNING, f"job {name}: {error}", f"`shoal service history {name}`")
    return None


def _lacks_restart_policy(service: Service, health: ServiceHealth) -> bool:
    """Return whether a task has failed for good, because nothing restarts it."""
    has_exited = health.state == FAILED and health.running < health.desired and not is_update_paused(service)
    return has_exited and not has_job_mode(service) and restart_policy(service).condition == "none"


def find_exited_server_problem(view: StoreView, service: Service) -> ServiceProblem | None:
    """Report a server that has exited with 0, and that nothing restarts. The verdict omits this, because the exit may be intended."""
    is_server = bool(service.listening_ports) or is_exposed(service.spec)
    if not is_server or service.stopped or restart_policy(service).condition != "none":
        return None
    if runs_to_completion(view, service) or not any(permanently_finished_tasks(view, service, "complete")):
        return None

    name = service.spec.name
    text = f"service {name} has exited with code 0; {_STAYS_DOWN}"
    return ServiceProblem(TASKS, WARNING, text, f"run `shoal start {name}`, or set `restart: always` and deploy")


def find_crash_loop_problem(
    service: Service, health: ServiceHealth, restarts: RecentRestarts | None
) -> ServiceProblem | None:
    if restarts is None or not restarts.crash_loop:
        return None
    text = f"service {service.spec.name} keeps crashing: {restarts.last_error}"
    return _with_task_remedy(ServiceProblem(TASKS, ERROR, text), service, health)


def find_denied_pull(view: StoreView, service: Service) -> Cause | None:
    """Return the cause if the service's latest failure is a denied pull of its current image."""
    failed = (task for task in view.find(Task, "service", service.id) if task.status.state in FAILURE_STATES)
    latest = max(failed, key=lambda task: task.created_at, default=None)
    container = service.spec.task_template.container_spec
    if latest is None or container is None or latest.spec_version != service.spec_version:
        return None
    if latest.status.reason != Reason.PULL_DENIED:
        return None
    with suppress(InvalidArgument):  # the denied image was a mounted one
        return Cause(CauseKind.PULL_DENIED, parse_reference(container.image).domain)
    return None


def _with_task_remedy(problem: ServiceProblem, service: Service, health: ServiceHealth) -> ServiceProblem:
    name = service.spec.name
    if remedy := _suggest_remedy_outside_service(service, health):
        return problem._replace(remedy=remedy)
    if is_update_paused(service):
        remedy = f"check `shoal service logs {name}`, then deploy a fix or run `shoal service rollback {name}`"
        return problem._replace(remedy=remedy, cause=Cause(CauseKind.UPDATE_PAUSED))
    remedy = f"check `shoal service ps {name}` and `shoal service logs {name}`"
    return problem._replace(remedy=remedy, cause=Cause(CauseKind.TASKS_FAILING))


def with_restart_remedy(
    view: StoreView, problem: ServiceProblem, service: Service, health: ServiceHealth
) -> ServiceProblem:
    """Advise a restart policy if the service stays down without one. With one, a migration would never complete."""
    if problem.cause != Cause(CauseKind.TASKS_FAILING):
        return problem
    if not _lacks_restart_policy(service, health) or runs_to_completion(view, service):
        return problem

    name = service.spec.name
    remedy = (
        f"check `shoal service logs {name}` and run `shoal start {name}`; to keep it running, set `restart: always`"
    )
    return problem._replace(remedy=remedy, cause=Cause(CauseKind.STAYS_DOWN))


def _suggest_remedy_outside_service(service: Service, health: ServiceHealth) -> str:
    name = service.spec.name
    if health.dependency_failed:
        return "fix the dependency, then deploy again"
    if health.cause == Reason.VOLUME_MOVING:
        return "wait for the move: see `shoal volume ls`"
    if health.cause == Reason.VOLUME_FAILOVER:
        return "wait for the failover, or bring the node back"
    if health.cause == Reason.VOLUME_CONFLICT:
        return f"have an admin restore the volume or choose its data, as `shoal service ps --no-trunc {name}` shows"
    if health.cause in (Reason.NODE_DOWN, Reason.NODES_CUT_OFF):
        return "bring the node back: see `shoal node ls`"
    if health.cause == Reason.EARLIER_TASK_WAIT:
        return f"bring the node back, or make sure that it is off, and run `shoal service repin {name} OTHER_NODE`"
    if health.cause == Reason.NO_SUITABLE_NODE:
        return "compare the service's reservations, constraints and volumes with `shoal node ls`, or add a node"
    return ""


def find_restore_error(view: StoreView, service: Service) -> str:
    """Return why a task of the current version started with files that `watch` synced, or "".

    A service that was never watched can only have inherited such files, as in a rename, so its tasks are sampled.
    """
    limit = None if service.synced_versions else _MAX_SAMPLED_TASKS
    for phase in ("starting", "running", "unhealthy", "complete"):
        for task in islice(tasks_in_phase(view, service, phase), limit):
            if task.status.restore_error:
                return task.status.restore_error
    return ""


def find_restore_problem(view: StoreView, service: Service) -> ServiceProblem | None:
    error = find_restore_error(view, service)
    if not error:
        return None
    text = f"service {service.spec.name} started with files that watch synced, because their restore failed in {error}"
    return ServiceProblem(FILES, WARNING, text, "fix the cause, then run `shoal up` again")


def find_reload_problem(view: StoreView, service: Service) -> ServiceProblem | None:
    """Report a running task that has not received its new secrets or configs."""
    container = service.spec.task_template.container_spec
    if container is None or not container.on_change:
        return None

    tasks = view.find(Task, "service", service.id)
    running = (task for task in tasks if should_task_run(task) and task.status.state is TaskState.RUNNING)
    error = next((task.status.reload_error for task in running if task.status.reload_error), "")
    if not error:
        return None
    text = f"service {service.spec.name} has not reloaded its secrets and configs: {error}"
    return ServiceProblem(RELOAD, WARNING, text, "fix the cause; the node retries every few seconds")


def find_closed_ports(view: StoreView, service: Service) -> ClosedPorts:
    """Return the ports that are closed in all healthy tasks of the current version."""
    if _has_starting_sidecar(view, service):
        return ClosedPorts()
    tasks = islice(tasks_in_phase(view, service, "running"), _MAX_SAMPLED_TASKS)
    reports = [task.status.closed_ports or ClosedPorts() for task in tasks]
    return min(reports, key=lambda report: len(report.ports), default=ClosedPorts())


def _has_starting_sidecar(view: StoreView, owner: Service) -> bool:
    """Return whether a service in the owner's network may be about to open a port, or has done so since the node's last check."""
    for sharer in list_sharers(view, owner):
        container = sharer.spec.task_template.container_spec
        if container is None or referenced_service(container.network_mode) != owner.spec.name:
            continue
        for task in islice(list_live_tasks(view, sharer), _MAX_SAMPLED_TASKS):
            if task.status.up_since is None or view.now - task.status.up_since < _SIDECAR_START_TIME:
                return True
    return False


def find_unopened_port_problem(view: StoreView, service: Service) -> ServiceProblem | None:
    """Report ports on which only a task's predecessor listened. The verdict omits this, because a release may stop listening."""
    tasks = islice(tasks_in_phase(view, service, "running"), _MAX_SAMPLED_TASKS)
    unopened = {port for task in tasks for port in task.status.unopened_ports if port not in reported_ports(task)}
    if not unopened:
        return None

    name = service.spec.name
    tcp_ports = unopened - {UNIX_SOCKET_PORT}
    listener = format_ports(tcp_ports) if tcp_ports else "the Unix socket"
    text = f"service {name} has not opened {listener}, on which its previous task accepted connections"
    remedy = f"check `shoal service logs {name}`; if that is intended, the service's next update clears this warning"
    return ServiceProblem(PORT, WARNING, text, remedy)


def find_port_problem(view: StoreView, service: Service) -> ServiceProblem | None:
    """Report published and routed ports on which the tasks do not listen. Unused extra published ports are only a warning."""
    report = find_closed_ports(view, service)
    if not report.ports:
        return None

    endpoint = service.spec.endpoint_spec
    published = {port.target_port for port in (endpoint.ports if endpoint else ()) if port.protocol == "tcp"}
    routes = (route for route in explicit_web_routes(service.spec) if not (route.redirect or route.maintenance))
    routed = {route.port or exposed_port(view, service) for route in routes}
    closed = (published | routed).intersection(report.ports)
    if not closed:
        return None

    level = ERROR if closed & routed or closed == published | routed else WARNING
    cause, remedy = explain_closed_ports(closed, report)
    return ServiceProblem(PORT, level, f"service {service.spec.name} {cause}", remedy)


def explain_closed_ports(closed: set[int], report: ClosedPorts) -> tuple[str, str]:
    """Return the cause, which needs a subject before it, and the remedy."""
    if loopback := closed.intersection(report.loopback):
        return f"listens on {format_ports(loopback)} only on localhost", "make the application listen on 0.0.0.0"
    cause = f"does not listen on {format_ports(closed)}"
    if report.listening:
        remedy = "in `ports` and in routes, use a container port that the application listens on"
        return f"{cause}, only on {format_ports(report.listening)}", remedy
    return f"{cause} or any other port", "wait if the application is still starting; otherwise check its logs"


def exposed_port(view: StoreView, service: Service) -> int:
    """Return the port that the image exposes, as reported by the service's tasks, or 0."""
    return max((task.status.web_port for task in view.find(Task, "service", service.id)), default=0)
