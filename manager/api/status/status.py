"""The endpoint behind `shoal status` and the dashboard's problems: the findings, services, last deploys and volumes."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence

from aiohttp import web

from common.api import http
from common.api.response_values import optional_struct_json, optional_timestamp_json, timestamp_json
from common.auth import caller
from common.compose.service_names import display_service_name
from common.errors import NotFound, Unavailable
from common.model import EPOCH, Cluster, Node, Service, Stack, VolumePlacement
from common.model.stack import ROLLED_BACK
from common.model.stop_reason import describe_stop_reason
from common.reasons import ErrorCode
from common.responses.stacks import SourceJson
from common.responses.status import (
    BlockedFailoverJson,
    ClusterStatusJson,
    DeployStatusJson,
    InterruptionJson,
    MemoryKillsJson,
    ProblemJson,
    RestartsJson,
    ServiceStatusJson,
    StatusJson,
    VolumeStatusJson,
)
from manager.api import serializers
from manager.api.base import Endpoints
from manager.api.services.services import MAX_INLINE_SERVICES
from manager.api.web.web import service_urls
from manager.dispatcher.request_counts import count_requests
from manager.findings.cluster_backups import cluster_backup_notices
from manager.findings.cut_off import cut_off_notices, pending_choice_notices
from manager.findings.development import development_notices
from manager.findings.disks import low_disk_notices
from manager.findings.finder import Subject, create_finder, order_findings
from manager.findings.finding import Category, Finding, SubjectType
from manager.findings.load import application_load_notices, cluster_load_notices
from manager.findings.outdated_images import outdated_image_notices
from manager.findings.services import describe_service_state, service_notices
from manager.findings.store import add_store_failure, check_store
from manager.findings.verdict import ServiceVerdict, public_hostnames
from manager.scheduling.scheduler.replicas import replication_lag
from manager.stacks.gitops.builds import describe_sync_failure
from manager.stacks.history.serving import describe_serving
from manager.stacks.revisions import find_stack
from manager.stacks.volumes.failover_blockers import find_blocked_services
from manager.state.lookup import node_name, stack_name_of
from manager.state.stack_policy import (
    has_stack_groups,
    owner_policy,
    select_for_cluster_status,
)
from manager.state.stacks.progress import describe_revision
from manager.state.status.interruptions import find_last_interruption
from manager.state.status.limit_reports import find_recent_memory_kills
from manager.state.status.request_failures import is_checking_requests, list_broken_routes
from manager.state.volumes.replica_lag import count_healthy_replicas
from manager.state.volumes.volumes import find_volume_placement, last_backup_time, mounted_volume_names
from manager.state.web.dashboard_domain import list_dashboard_hostnames
from manager.state.web.maintenance import list_maintenance_routes
from manager.store.base import StoreView

PATH = "/shoal/v1/cluster/status"
OK = "ok"


class StatusApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.status)]

    async def status(self, request: web.Request) -> web.Response:
        """Return the status of `stack`, or of everything that the caller may see. `requests=1` adds the nodes' request counts."""
        stack_name = request.query.get("stack", "")
        hostnames = public_hostnames(_select_services(self._context.view, stack_name))
        if not stack_name:
            hostnames |= list_dashboard_hostnames(self._context.store.view())
        store_failure, _ = await asyncio.gather(
            check_store(self._context), self._context.hostname_checker.refresh(self._context.store.view(), hostnames)
        )

        view = self._context.store.view()
        services = _select_services(self._context.view, stack_name)
        if stack_name and not services:
            if store_failure:  # the stack may exist
                raise Unavailable(store_failure.text)
            raise NotFound(f"nothing found in stack: {stack_name}", ("stack", stack_name), code=ErrorCode.NO_SUCH_STACK)

        stacks = _select_stacks(self._context.view, stack_name)
        has_groups = has_stack_groups(self._context.view)
        build = self._status_with_previews_json if has_groups and not stack_name else self._status_json
        checked_nodes = 0 if stack_name else view.count(Node)
        if len(services) + checked_nodes <= MAX_INLINE_SERVICES:
            status = build(view, services, stacks, stack_name, store_failure)
        else:
            frozen = self._context.store.frozen_view()
            status = await asyncio.to_thread(build, frozen, services, stacks, stack_name, store_failure)

        if store_failure:
            _omit_host_ports(status)
        elif http.query_bool(request, "requests"):
            query_loads = self._context.dispatcher.query_loads
            counted = stacks if stack_name else select_for_cluster_status(view, stacks)
            status["Requests"] = await count_requests(self._context.store.view(), counted, query_loads)
        return http.json_response(status)

    def _status_with_previews_json(
        self,
        view: StoreView,
        services: Sequence[Service],
        stacks: Sequence[Stack],
        stack_name: str,
        store_failure: Finding | None,
    ) -> StatusJson:
        """Build the response for production, and add a summary of the previews that does not affect its level."""
        production = select_for_cluster_status(view, services)
        status = self._status_json(view, production, select_for_cluster_status(view, stacks), stack_name, store_failure)

        finder = create_finder(self._context, view)
        subjects: list[Subject] = [*services, *stacks, *_volume_placements(view, services)]
        previews = set()
        findings = []
        for subject in subjects:
            policy = owner_policy(view, subject)
            if not policy.affects_cluster_status:
                previews.add(policy.member)
                findings += finder.check_subject(subject)

        problems = [_finding_json(finding, previews) for finding in order_findings(findings)]
        status["Previews"] = {"Count": len(previews), "Problems": problems}
        return status

    def _status_json(
        self,
        view: StoreView,
        services: Sequence[Service],
        stacks: Sequence[Stack],
        stack_name: str,
        store_failure: Finding | None,
    ) -> StatusJson:
        """Build the response. `view` is unrestricted, so only what belongs to `services` and `stacks` may be read from it."""
        finder = create_finder(self._context, view)
        placements = _volume_placements(view, services)
        sees_all_stacks = caller.current_caller().role != caller.DEPLOY
        shows_cluster = sees_all_stacks and not stack_name
        notices = [notice for service in services for notice in service_notices(view, service)]
        notices += pending_choice_notices(view, placements)
        notices += development_notices(view, services, placements, self._context.hostname_checker)
        if shows_cluster:
            findings = finder.check_all()
            notices += cluster_backup_notices(view)
            notices += cluster_load_notices(view, services)
        else:
            subjects: list[Subject] = [*services, *stacks, *placements]
            findings = finder.check_applications(subjects, names_neighbors=sees_all_stacks)
            notices += cut_off_notices(view, services)
            notices += application_load_notices(view, services, names_consumers=sees_all_stacks)
            notices += low_disk_notices(view, subjects, names_consumer=sees_all_stacks)
        notices += outdated_image_notices(view, services)
        findings = add_store_failure(findings, store_failure)

        levels = _service_levels(findings)
        deployed = {stack_name_of(service) for service in services}
        visible_stacks = deployed | {stack.spec.name for stack in stacks}
        return {
            "Stack": stack_name,
            "Level": findings[0].level if findings else OK,
            "Cluster": _cluster_json(view) if shows_cluster else None,
            "Services": [
                _service_json(view, each, finder.assess(each), levels.get(each.spec.name, OK)) for each in services
            ],
            "Deploys": [
                _deploy_json(view, stack) for stack in stacks if stack.revisions and stack.spec.name in deployed
            ],
            "CheckingRequests": any(is_checking_requests(view, service) for service in services),
            "Volumes": [_volume_json(view, placement) for placement in placements],
            "Problems": [_finding_json(finding, visible_stacks) for finding in findings],
            "Notices": [_finding_json(notice, visible_stacks) for notice in notices],
            "CannotFailOver": [
                each for name in sorted(deployed - {""}) for each in _blocked_failovers_json(view, name)
            ],
        }


def _select_stacks(view: StoreView, stack_name: str) -> list[Stack]:
    stacks = view.find(Stack, "name", stack_name) if stack_name else view.all(Stack)
    return sorted(stacks, key=lambda stack: stack.spec.name)


def _select_services(view: StoreView, stack_name: str) -> list[Service]:
    services = view.find(Service, "stack", stack_name) if stack_name else view.all(Service)
    return sorted((each for each in services if not each.pending_delete), key=lambda each: each.spec.name)


def _omit_host_ports(status: StatusJson) -> None:
    """Remove the ports for which clients would look up tasks and nodes, because those requests need the store."""
    for service in status["Services"]:
        service["Ports"] = [port for port in service["Ports"] if port.get("PublishMode") != "host"]


def _service_levels(findings: Sequence[Finding]) -> dict[str, str]:
    """Return the level of each service's first finding, by name."""
    about_services = (each for each in reversed(findings) if each.kind.value.subject_type is SubjectType.SERVICE)
    return {finding.subject: finding.level for finding in about_services}


def _finding_json(finding: Finding, visible_stacks: set[str]) -> ProblemJson:
    kind = finding.kind.value
    described: ProblemJson = {
        "Level": finding.level,
        "Check": kind.check,
        "Subject": finding.subject,
        "SubjectType": kind.subject_type,
        "Stack": finding.stack if finding.stack in visible_stacks else "",  # stacks can share a volume
        "InProgress": kind.category is Category.PROGRESS,
        "Text": f"{finding.node}: {finding.text}" if finding.node else finding.text,
        "Remedy": finding.remedy,
    }
    if problem := finding.deploy_problem:
        described["DeployProblem"] = {
            "Kind": problem.kind,
            "Build": problem.build,
            "Commit": problem.commit,
            "RestrictingUser": problem.restricting_user,
            "Warnings": problem.warnings,
            "AdminCommand": problem.admin_command,
        }
    if kind.alert_topic and (finding.cause or finding.deploy_problem):
        described["Alert"] = {"Topic": kind.alert_topic, "About": finding.labeled_alert_subject}
    if finding.cause:
        described["Cause"] = {"Kind": finding.cause.kind, "Registry": finding.cause.registry}
    if finding.upgrade:
        described["Upgrade"] = finding.upgrade.to_json()
    return described


def _blocked_failovers_json(view: StoreView, stack_name: str) -> list[BlockedFailoverJson]:
    stack = find_stack(view, stack_name)
    project = stack.current_revision.project if stack else {}
    return [
        {"Service": each.name, "Reason": each.reason, "Remedy": each.remedy, "Lines": each.lines}
        for each in find_blocked_services(view, stack_name, project)
    ]


def _service_json(view: StoreView, service: Service, verdict: ServiceVerdict, level: str) -> ServiceStatusJson:
    health = verdict.health
    return {
        "ID": service.id,
        "Name": service.spec.name,
        "DisplayName": display_service_name(service.spec.name, service.spec.labels),
        "Stack": stack_name_of(service),
        "Level": level,
        "State": describe_service_state(service, verdict),
        "Reason": health.reason,
        "Maintenance": service.maintenance,
        "MaintenanceRoutes": list_maintenance_routes(service),
        "Ready": health.serving + health.done,
        "Desired": health.desired,
        "Restarts": optional_struct_json(verdict.restarts, RestartsJson),
        "MemoryKills": optional_struct_json(find_recent_memory_kills(view, service), MemoryKillsJson),
        "LastInterruption": _interruption_json(view, service),
        "URLs": service_urls(view, service),
        "Ports": serializers.service_json(service)["Endpoint"].get("Ports", []),
    }


def _interruption_json(view: StoreView, service: Service) -> InterruptionJson | None:
    interruption = find_last_interruption(view, service)
    if interruption is None:
        return None
    return {
        "StopReason": interruption.reason,
        "Text": describe_stop_reason(interruption.reason),
        "Node": interruption.node,
        "At": timestamp_json(interruption.at),
    }


def _deploy_json(view: StoreView, stack: Stack) -> DeployStatusJson:
    revision = stack.current_revision
    deploy: DeployStatusJson = {
        "Stack": stack.spec.name,
        "Revision": revision.number,
        "At": timestamp_json(revision.at),
        "By": revision.author,
        "Source": optional_struct_json(revision.source, SourceJson),
        "Status": revision.status,
        "Message": describe_revision(view, revision),
        "RolledBack": sorted(key for key, progress in revision.progress.items() if progress.state == ROLLED_BACK),
        "Serving": describe_serving(view, stack),
        "SyncError": describe_sync_failure(stack),
    }
    if broken := list_broken_routes(view, stack):
        deploy["BrokenRoutes"] = broken
    return deploy


def _volume_placements(view: StoreView, services: Iterable[Service]) -> list[VolumePlacement]:
    names = sorted({name for service in services for name in mounted_volume_names(view, service)})
    return [placement for name in names if (placement := find_volume_placement(view, name))]


def _volume_json(view: StoreView, placement: VolumePlacement) -> VolumeStatusJson:
    primary = view.get(Node, placement.primary)
    lag = replication_lag(view, placement)
    return {
        "Name": placement.spec.name,
        "Node": node_name(primary) if primary else "",
        "Replicas": count_healthy_replicas(placement),
        "DesiredReplicas": placement.spec.copies,
        "LagSeconds": None if lag is None else round(lag.total_seconds(), 3),
        "BackupTarget": placement.spec.backup.to if placement.spec.backup else "",
        "LastBackupAt": optional_timestamp_json(serializers.optional_time(last_backup_time(placement))),
    }


def _cluster_json(view: StoreView) -> ClusterStatusJson:
    backups = (cluster.backup_status.last_success_at for cluster in view.all(Cluster))
    return {
        "Nodes": view.count(Node),
        "ReadyNodes": sum(node.status.state == "ready" and not node.status.is_silent for node in view.all(Node)),
        "LastBackupAt": optional_timestamp_json(serializers.optional_time(max(backups, default=EPOCH))),
    }
