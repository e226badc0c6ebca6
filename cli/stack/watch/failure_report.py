"""Explains a failed deploy: the cause, the last log lines, what is serving now, and the next command."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.escape import escape_control_chars
from cli.service.health import Service, read_failed_task, read_update_reason
from cli.stack.watch.monitor import DeployFailed, ServiceOutcome
from cli.stack.watch.progress import read_progress
from cli.stack.watch.rollback_advice import fetch_history, has_good_revision
from cli.stack.watch.task_logs import read_log_tail
from common.compose.names import HOOK_INHERITS_LABEL
from common.compose.service_names import cluster_service_name
from common.reasons import VOLUME_WAITS, Reason

if TYPE_CHECKING:
    from common.responses.stacks import StackDetailJson

MAX_DETAILED_SERVICES = 3


def format_failure_report(client: DaemonClient, failed: DeployFailed) -> str:
    """Return the report. Details that cannot be fetched are omitted, so that they never hide the cause."""
    lines = [failed.heading] if failed.heading else []
    has_reported_others = False
    for number, failure in enumerate(sorted(failed.failures, key=_has_followed_another_failure)):
        lines.append(failure.cause)
        if failure.service is None or _is_superseded(failure) or _has_followed_another_failure(failure):
            continue
        if number < MAX_DETAILED_SERVICES and not failure.health.dependency_failed:
            lines += _format_log_lines(client, failure.service)
            lines += _format_inherited_keys(failure.service)
        if not _is_job(failure, failed):
            lines.append(f"  Serving now: {_describe_serving(failure)}")
        elif not has_reported_others:
            has_reported_others = True
            lines += _format_other_services(failed)
    lines += _format_next_steps(client, failed)
    return "\n".join(map(escape_control_chars, lines))


def _is_job(outcome: ServiceOutcome, failed: DeployFailed) -> bool:
    """Return whether the service is meant to exit, so that it serves nothing even when all is well."""
    if outcome.service is None:
        return False
    spec = outcome.service["Spec"]
    if {"ReplicatedJob", "GlobalJob"} & (spec.get("Mode") or {}).keys():
        return True
    return any(spec["Name"] in _list_awaited_jobs(each, failed.stack) for each in (*failed.failures, *failed.others))


def _list_awaited_jobs(outcome: ServiceOutcome, stack: str) -> list[str]:
    dependencies = (outcome.service or {}).get("Spec", {}).get("DependsOn") or ()
    return [
        cluster_service_name(stack, each["Service"]) for each in dependencies if each.get("Condition") == "completed"
    ]


def _format_other_services(failed: DeployFailed) -> list[str]:
    """After a job has failed, report on the services that wait for a job or have an address."""
    lines = []
    for other in failed.others:
        service = other.service or {}
        has_address = service.get("URLs") or (service.get("Endpoint") or {}).get("Ports")
        if _is_job(other, failed) or not (has_address or _list_awaited_jobs(other, failed.stack)):
            continue
        health = other.health
        if other.key not in failed.updated and (serving := health.ready - health.completed + health.outdated):
            lines.append(f"  Serving now in {other.key}: {serving}/{health.desired} tasks")
        else:
            lines.append(f"  Serving now in {other.key}: {_describe_serving(other)}")
    return lines


def _describe_serving(failure: ServiceOutcome) -> str:
    health = failure.health
    current = health.ready - health.completed
    if not current and not health.outdated:
        return "nothing, the service is down"
    if _was_rolled_back(failure):
        return f"the previous version ({current + health.outdated}/{health.desired} tasks)"
    if not current:
        return f"the previous version ({health.outdated}/{health.desired} tasks)"
    if health.outdated:
        return f"the previous version ({health.outdated}/{health.desired} tasks) and the new one ({current}/{health.desired})"
    if health.state == "failing":
        return "the new version, but only between its failures"
    return f"the new version ({current}/{health.desired} tasks)"


def _is_superseded(failure: ServiceOutcome) -> bool:
    progress = read_progress(failure.service or {})
    return progress is not None and progress.state == "superseded"


def _was_rolled_back(failure: ServiceOutcome) -> bool:
    if progress := read_progress(failure.service or {}):
        return progress.state == "rolled back"
    update = (failure.service or {}).get("UpdateStatus") or {}
    return bool(update.get("State", "").startswith("rollback"))


def _format_log_lines(client: DaemonClient, service: Service) -> list[str]:
    with suppress(CliError, OSError):
        if (task_id := _find_failed_task(client, service)) and (lines := read_log_tail(client, service, task_id)):
            return ["  Last log lines:", *(f"    {line}" for line in lines)]
    return []


def _format_inherited_keys(service: Service) -> list[str]:
    keys = (service["Spec"].get("Labels") or {}).get(HOOK_INHERITS_LABEL)
    if not keys:
        return []
    names = keys.replace(",", ", ")
    return [f"  The hook inherits {names} from its service. If it needs other values, set them in the hook."]


def _find_failed_task(client: DaemonClient, service: Service) -> str:
    """Return the ID of the task that failed the update, or else of the newest one with an error that has run, or ""."""
    progress = read_progress(service)
    if progress and progress.state == "rolled back":
        return progress.task_id
    if task_id := read_failed_task(service):
        return task_id
    tasks = client.get("/tasks", filters={"service": [service["ID"]], "_up-to-date": ["true"]})
    started = (task for task in tasks if task["Status"]["State"] in ("starting", "running", "failed"))
    failed = [task for task in started if task["Status"].get("Err")]
    return str(max(failed, key=lambda task: task["CreatedAt"])["ID"]) if failed else ""


def _suggest_placement_change(failure: ServiceOutcome) -> str:
    if "unsupported platform" in failure.reason:
        return "use an image for another node's platform, or add a node of the image's platform"
    return "lower the service's reservations, relax its constraints or add a node"


def _has_followed_another_failure(failure: ServiceOutcome) -> bool:
    """A scheduled job is never rolled back for a failure of its own."""
    return _was_rolled_back(failure) and bool((failure.service or {})["Spec"].get("Schedule"))


def _format_next_steps(client: DaemonClient, failed: DeployFailed) -> Iterator[str]:
    deployed = [failure for failure in failed.failures if failure.service is not None]
    if not deployed:
        return
    first = min(deployed, key=_has_followed_another_failure)
    if _is_superseded(first):
        yield f"Next: see what replaced this deploy with `shoal stack history {failed.stack}`."
        return
    stack = fetch_history(client, failed.stack)
    is_commit = stack is not None and _is_followed_commit(stack)
    retry = f"run `shoal stack sync --force {failed.stack}`" if is_commit else "run `shoal up` again"
    logs = f"For all logs, run `{_logs_command(failed.stack, first)}`."
    cause = read_update_reason(first.service or {}) if _was_rolled_back(first) else first.health.cause
    if cause in VOLUME_WAITS:
        yield f"Next: wait for the volume; follow it with `shoal status {failed.stack}`."
    elif cause == Reason.VOLUME_CONFLICT:
        yield "Next: have an admin restore the volume or choose its data, as shown above. The tasks then start."
    elif cause == Reason.NODE_DOWN:
        yield f"Next: bring the node back (see `shoal node ls`), then {retry}."
    elif cause == Reason.NO_SUITABLE_NODE:
        yield f"Next: {_suggest_placement_change(first)}, then {retry}."
    elif failed.heading:
        yield f"Next: the deploy continues in the background; follow it with `shoal status {failed.stack}`."
    elif is_commit:
        yield f"Next: push a fix or correct a variable, then run `shoal stack sync {failed.stack}`. {logs}"
    else:
        yield f"Next: fix the cause, then {retry}. {logs}"

    is_restored = all(map(_was_rolled_back, deployed)) and not failed.updated
    if not is_restored and has_good_revision(stack):
        yield f"To return the whole stack to its last good revision, run `shoal rollback {failed.stack}`."


def _logs_command(stack: str, failure: ServiceOutcome) -> str:
    name = (failure.service or {})["Spec"]["Name"]
    if name == f"{stack}_{failure.key}":
        return f"shoal service logs {name}"
    return f"shoal compose -p {stack} logs {failure.key}"  # the derived name would mean nothing to the user


def _is_followed_commit(stack: StackDetailJson) -> bool:
    current = [entry for entry in stack["History"] if entry["Number"] == stack["Revision"]]
    return "Follow" in stack and any(entry["Build"] for entry in current)
