"""Turns the verdict on one service into findings, and adds those about its data."""

from __future__ import annotations

from collections.abc import Iterator

from common.model import (
    Secret,
    Service,
    Stack,
)
from common.protocol.checkup import ERROR, WARNING
from manager.findings.data_locations import data_location_findings
from manager.findings.expiry import UnsealSecret, client_ca_findings
from manager.findings.finding import Finding, Kind
from manager.findings.listed_hostnames import listed_hostname_notices
from manager.findings.log_servers import log_server_findings
from manager.findings.schedules import blocked_schedule_findings, blocked_schedule_notices
from manager.findings.stacks import describe_origin, identify_paused_commit
from manager.findings.verdict import ServiceVerdict
from manager.findings.volumes import conflict_findings
from manager.state.lookup import stack_name_of, summarize_names
from manager.state.progress_lookup import current_progress
from manager.state.services.health import CONVERGING, assess_health
from manager.state.stacks.progress import awaits_result
from manager.state.stacks.secondary_jobs import is_failed_secondary_job
from manager.state.status.causes import CauseKind
from manager.state.status.problems import (
    CERTIFICATE,
    PROXY,
    ServiceProblem,
    find_exited_server_problem,
    find_unopened_port_problem,
)
from manager.state.tasks.held_containers import find_held_containers
from manager.store.base import StoreView


def service_findings(view: StoreView, service: Service, verdict: ServiceVerdict, unseal: UnsealSecret) -> list[Finding]:
    findings = (
        *_verdict_findings(view, service, verdict),
        *client_ca_findings(view, service, unseal),
        *conflict_findings(view, service),
        *data_location_findings(view, service),
        *blocked_schedule_findings(view, service),
        *log_server_findings(view, service),
    )
    return [finding._replace(stack=stack_name_of(service)) for finding in findings]


def service_notices(view: StoreView, service: Service) -> Iterator[Finding]:
    """Yield the findings that may be intended, and therefore affect no level, exit code or alert."""
    if problem := find_unopened_port_problem(view, service):
        yield Finding(Kind.PORT, problem.level, service.spec.name, problem.text, problem.remedy, stack_name_of(service))
    if is_failed_secondary_job(view, service):
        name = service.spec.name
        text = f"job {name}, which was deployed from other compose files, has failed: {assess_health(view, service).reason}"
        remedy = f"check `shoal service logs {name}`; to remove it, run `shoal down` with its files"
        yield Finding(Kind.TASKS, WARNING, name, text, remedy, stack_name_of(service))
    if problem := find_exited_server_problem(view, service):
        name = service.spec.name
        yield Finding(Kind.TASKS, problem.level, name, problem.text, problem.remedy, stack_name_of(service))
    if held := find_held_containers(view, service):
        name = service.spec.name
        containers = summarize_names([task.name.rpartition(".")[0] for task in held])
        text = f"a user has stopped container {containers}, which is not replaced"
        yield Finding(Kind.TASKS, WARNING, name, text, f"run `shoal start {name}`", stack_name_of(service))
    yield from blocked_schedule_notices(view, service)
    yield from listed_hostname_notices(view, service)


def describe_service_state(service: Service, verdict: ServiceVerdict) -> str:
    """Summarize the verdict in one word."""
    health = verdict.health
    if verdict.problems:
        return "failing" if verdict.problems[0].level == ERROR else "warning"
    if verdict.is_excused:
        return "failed"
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


def _verdict_findings(view: StoreView, service: Service, verdict: ServiceVerdict) -> Iterator[Finding]:
    name = service.spec.name
    for problem in verdict.problems:
        if problem.check == PROXY and problem.level != ERROR:
            continue  # other nodes serve the route, so this is only a finding of the node
        if problem.check == CERTIFICATE:
            yield _certificate_finding(view, name, problem)
            continue
        kind = Kind[problem.check.upper()]
        origin = _describe_unfinished_deploy(view, service) if kind in (Kind.TASKS, Kind.UPDATE, Kind.PORT) else ""
        finding = Finding(kind, problem.level, name, problem.text + origin, problem.remedy, cause=problem.cause)
        if problem.cause and problem.cause.kind is CauseKind.UPDATE_PAUSED:
            finding = finding._replace(deploy_problem=identify_paused_commit(view, stack_name_of(service)))
        yield finding

    if describe_service_state(service, verdict) == "starting":
        text = f"service {name} is not ready yet: {verdict.health.reason or 'its tasks are starting'}"
        yield Finding(Kind.STARTING, WARNING, name, text, f"wait, or check `shoal service ps {name}`")


def _certificate_finding(view: StoreView, service_name: str, problem: ServiceProblem) -> Finding:
    """Each secret has one alert. All ACME certificates share another, because they tend to fail together."""
    alert_subject = ""
    if problem.secret_id:
        kind = Kind.CERTIFICATE_SECRET
        secret = view.get(Secret, problem.secret_id)
        alert_subject = f"secret {secret.spec.name if secret else problem.secret_id}"
    elif problem.is_pending:
        kind = Kind.CERTIFICATE_PENDING
    else:
        kind = Kind.CERTIFICATE
    return Finding(kind, problem.level, service_name, problem.text, problem.remedy, alert_subject=alert_subject)


def _describe_unfinished_deploy(view: StoreView, service: Service) -> str:
    progress = current_progress(view, service)
    if progress is None or not awaits_result(progress):
        return ""
    for stack in view.find(Stack, "name", stack_name_of(service)):
        if origin := describe_origin(stack.current_revision):
            return f"; deployed{origin}"
    return ""
