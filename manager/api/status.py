"""The endpoint behind `shoal status`: the verdicts of services, the last deploys, and the state of replicas and backups."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime, timedelta
from typing import Any

from aiohttp import web

from common.api import http
from common.auth import caller
from common.compose.service_names import display_service_name
from common.errors import NotFound
from common.host.firewall.config import SETUP_COMMAND
from common.model import EPOCH, SECOND, Cluster, Node, Service, Stack, VolumePlacement, VolumeState
from common.model.stack import FAILED, ROLLED_BACK
from common.protocol.checkup import ERROR, WARNING, DoctorFinding
from common.reasons import ErrorCode
from manager.api import cluster_checks, serializers
from manager.api.base import Endpoints
from manager.api.services import MAX_INLINE_SERVICES
from manager.api.summaries import stack_name_of
from manager.api.volume_checks import loss_findings, replica_findings
from manager.api.web import service_urls
from manager.findings.verdict import ServiceAssessor, ServiceVerdict, public_hostnames
from manager.scheduling.scheduler.replicas import has_current_replica, replication_lag
from manager.stacks.builds import describe_sync_failure, describe_sync_remedy
from manager.state.health import CONVERGING
from manager.state.lookup import node_name, summarize_names
from manager.state.pin_findings import data_location_findings
from manager.state.problems import TASKS
from manager.state.progress import describe_revision
from manager.state.rehearsal import is_rehearsal
from manager.state.replication_speed import slow_sync_findings
from manager.state.volumes import find_volume_placement, mounted_volume_names
from manager.store.base import StoreView

PATH = "/shoal/v1/cluster/status"
OK = "ok"
_CLUSTER_CHECKS = (
    cluster_checks.check_quorum,
    cluster_checks.check_nodes,
    cluster_checks.check_disk_pressure,
    cluster_checks.check_cluster_backups,
)
Json = dict[str, Any]


class StatusApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.status)]

    async def status(self, request: web.Request) -> web.Response:
        """Return the status of `stack`, or of everything that the caller may see."""
        stack_name = request.query.get("stack", "")
        hostnames = public_hostnames(_select_services(self._context.view, stack_name))
        await self._context.hostname_checker.refresh(self._context.store.view(), hostnames)

        view = self._context.store.view()
        services = _select_services(self._context.view, stack_name)
        if len(services) <= MAX_INLINE_SERVICES:
            return http.json_response(self._status_json(view, services, stack_name))
        frozen = self._context.store.frozen_view()
        return http.json_response(await asyncio.to_thread(self._status_json, frozen, services, stack_name))

    def _status_json(self, view: StoreView, services: Sequence[Service], stack_name: str) -> Json:
        """Build the response. `view` is unrestricted, so only objects that belong to `services` may be read from it."""
        assessor = ServiceAssessor(view, self._context.hostname_checker, self._context.vault.unseal_secret)
        verdicts = [(service, assessor.assess(service)) for service in services]
        stack_names = sorted({stack_name_of(service) for service in services})
        stacks = (stack for name in stack_names for stack in view.find(Stack, "name", name))
        deploys = [_deploy_json(view, stack) for stack in stacks if stack.revisions]
        placements = _volume_placements(view, services)

        problems = [problem for service, verdict in verdicts for problem in _service_problems(service, verdict)]
        problems += _deploy_problems(deploys)
        for service in services:
            problems += (_finding_json(finding, service.spec.name) for finding in data_location_findings(view, service))
        for placement in placements:
            problems += (_finding_json(finding, placement.spec.name) for finding in _volume_findings(view, placement))
        problems += _firewall_problems(view)
        shows_cluster = not stack_name and caller.current_caller().role != caller.DEPLOY
        if shows_cluster:
            problems += self._cluster_problems(view)
        problems.sort(key=lambda problem: problem["Level"] != ERROR)

        return {
            "Stack": stack_name,
            "Level": _worst_level(problem["Level"] for problem in problems),
            "Cluster": _cluster_json(view) if shows_cluster else None,
            "Services": [_service_json(view, service, verdict) for service, verdict in verdicts],
            "Deploys": deploys,
            "Volumes": [_volume_json(view, placement) for placement in placements],
            "Problems": problems,
        }

    def _cluster_problems(self, view: StoreView) -> Iterator[Json]:
        state = cluster_checks.ClusterCheckInput(view, uses_raft=self._context.group.votes)
        has_unreachable_manager = any(
            node.manager_status and node.manager_status.reachability == "unreachable" for node in view.all(Node)
        )
        for check in _CLUSTER_CHECKS:
            if check is cluster_checks.check_quorum and not has_unreachable_manager:
                continue  # advice on the number of managers belongs to `shoal doctor`
            for finding in check(state):
                problem = _finding_json(finding, finding.node)
                yield problem | {"Text": f"{finding.node}: {finding.text}"} if finding.node else problem


def _select_services(view: StoreView, stack_name: str) -> list[Service]:
    services = view.find(Service, "stack", stack_name) if stack_name else view.all(Service)
    selected = sorted((each for each in services if not each.pending_delete), key=lambda each: each.spec.name)
    if stack_name and not selected:
        raise NotFound(f"nothing found in stack: {stack_name}", ("stack", stack_name), code=ErrorCode.NO_SUCH_STACK)
    return selected


def _worst_level(levels: Iterable[str]) -> str:
    return max(levels, key=(OK, WARNING, ERROR).index, default=OK)


def _service_json(view: StoreView, service: Service, verdict: ServiceVerdict) -> Json:
    health = verdict.health
    levels = [problem["Level"] for problem in _service_problems(service, verdict)]
    return {
        "ID": service.id,
        "Name": service.spec.name,
        "DisplayName": display_service_name(service.spec.name, service.spec.labels),
        "Stack": stack_name_of(service),
        "Level": _worst_level(levels),
        "State": _service_state(service, verdict),
        "Reason": health.reason,
        "Ready": health.serving + health.done,
        "Desired": health.desired,
        "Restarts": verdict.restarts,
        "URLs": service_urls(view, service),
        "Ports": serializers.service_json(service)["Endpoint"].get("Ports", []),
    }


def _service_state(service: Service, verdict: ServiceVerdict) -> str:
    """Summarize the verdict in one word."""
    health = verdict.health
    if verdict.problems:
        return "failing" if verdict.problems[0].level == ERROR else "warning"
    if service.stopped and service.resumes_after_restore:
        return "restoring"
    if service.stopped:
        return "stopping" if health.state == CONVERGING else "stopped"
    if service.spec.schedule and not health.running:
        return "scheduled"
    if health.state == CONVERGING:
        return "updating" if health.serving else "starting"
    if not health.desired:
        return "idle"
    return "complete" if health.done == health.desired else "running"


def _problem_json(level: str, check: str, subject: str, text: str, remedy: str) -> Json:
    return {"Level": level, "Check": check, "Subject": subject, "Text": text, "Remedy": remedy}


def _finding_json(finding: DoctorFinding, subject: str) -> Json:
    return _problem_json(finding.level, finding.topic, subject, finding.text, finding.next)


def _service_problems(service: Service, verdict: ServiceVerdict) -> Iterator[Json]:
    name = service.spec.name
    for problem in verdict.problems:
        yield _problem_json(problem.level, problem.check, name, problem.text, problem.remedy)
    if _service_state(service, verdict) == "starting":
        text = f"service {name} is not ready yet: {verdict.health.reason or 'its tasks are starting'}"
        yield _problem_json(WARNING, TASKS, name, text, f"wait, or check `shoal service ps {name}`")


def _firewall_problems(view: StoreView) -> Iterator[Json]:
    """Report nodes whose firewall drops container traffic. This concerns every stack, because all nodes serve published ports."""
    nodes = sorted(
        (node for node in view.find(Node, "firewall", "blocking") if node.status.state == "ready"), key=node_name
    )
    if nodes:
        names = summarize_names([node_name(node) for node in nodes])
        chain = nodes[0].description.blocking_firewall_chain
        text = f"the firewall on {names} blocks published ports or outbound connections of containers ({chain})"
        yield _problem_json(WARNING, "firewall", names, text, f"run `{SETUP_COMMAND}` there as root")


def _deploy_json(view: StoreView, stack: Stack) -> Json:
    revision = stack.current_revision
    return {
        "Stack": stack.spec.name,
        "Revision": revision.number,
        "At": revision.at,
        "By": revision.author,
        "Source": revision.source,
        "Status": revision.status,
        "Message": describe_revision(view, revision),
        "RolledBack": sorted(key for key, progress in revision.progress.items() if progress.state == ROLLED_BACK),
        "SyncError": describe_sync_failure(stack),
    }


def _deploy_problems(deploys: Iterable[Json]) -> Iterator[Json]:
    """Report deploys that are not in effect although the services work, because they were rolled back or never applied."""
    for deploy in deploys:
        name = deploy["Stack"]
        if deploy["SyncError"]:
            text = f"stack {name} cannot be deployed from its repository: {deploy['SyncError']}"
            yield _problem_json(WARNING, "deploy", name, text, describe_sync_remedy(name))
        elif deploy["Status"] == FAILED and deploy["RolledBack"]:
            text = f"revision {deploy['Revision']} of stack {name} failed: {deploy['Message']}"
            yield _problem_json(WARNING, "deploy", name, text, "fix the cause, then deploy again")


def _volume_placements(view: StoreView, services: Iterable[Service]) -> list[VolumePlacement]:
    names = sorted({name for service in services for name in mounted_volume_names(view, service)})
    return [placement for name in names if (placement := find_volume_placement(view, name))]


def _volume_json(view: StoreView, placement: VolumePlacement) -> Json:
    primary = view.get(Node, placement.primary)
    lag = replication_lag(view, placement)
    return {
        "Name": placement.spec.name,
        "Node": node_name(primary) if primary else "",
        "Replicas": sum(has_current_replica(placement, id) for id in placement.replicas),
        "DesiredReplicas": placement.spec.copies,
        "LagSeconds": None if lag is None else round(lag.total_seconds(), 3),
        "BackupTarget": placement.spec.backup.to if placement.spec.backup else "",
        "LastBackupAt": _optional_time(_primary_state(placement).backed_up_at),
    }


def _volume_findings(view: StoreView, placement: VolumePlacement) -> Iterator[DoctorFinding]:
    yield from loss_findings(view, placement)
    yield from replica_findings(view, placement)
    yield from slow_sync_findings(view, placement)

    schedule = placement.spec.backup
    if schedule is None or not schedule.every or is_rehearsal(view):
        return
    state = _primary_state(placement)
    has_backup = state.backed_up_at != EPOCH
    age = view.now - (state.backed_up_at if has_backup else placement.created_at)
    is_overdue = age > 2 * timedelta(seconds=schedule.every / SECOND) and state.backup_started_at == EPOCH
    if is_overdue or (state.error and not placement.spec.copies):  # with replicas, the error may concern those
        name = placement.spec.name
        text = f"volume {name} has no current backup: {state.error or 'the scheduled backup is overdue'}"
        remedy = f"check `shoal volume target ls`, then run `shoal volume backup {name}`"
        yield DoctorFinding(level=WARNING, topic="backups", text=text, next=remedy)


def _primary_state(placement: VolumePlacement) -> VolumeState:
    return placement.states.get(placement.primary, VolumeState())


def _cluster_json(view: StoreView) -> Json:
    backups = (cluster.backup_status.last_success_at for cluster in view.all(Cluster))
    return {
        "Nodes": view.count(Node),
        "ReadyNodes": sum(node.status.state == "ready" for node in view.all(Node)),
        "LastBackupAt": _optional_time(max(backups, default=EPOCH)),
    }


def _optional_time(at: datetime) -> datetime | None:
    return None if at == EPOCH else at
