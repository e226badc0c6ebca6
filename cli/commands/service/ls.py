"""Implements `shoal service ls`."""

from __future__ import annotations

from typing import Any

import click

from cli.flags.command import ShoalCommand
from cli.flags.shared import filter_option, list_format_option, quiet_option
from cli.service.health import read_health_cause
from cli.service.schedule import format_next_run
from cli.session import CliSession
from cli.show.listing import Columns, print_list
from cli.show.units import short_id
from common.reasons import UNHEALTHY_REASONS

DEFAULT_COLUMNS = ["ID", "Name", "Mode", "Replicas", "Image", "Ports"]


@click.command(cls=ShoalCommand, examples=["shoal service ls -f mode=global", "shoal service ls -f secret=db_password"])
@filter_option(
    "name=web, mode=replicated, label=key, secret=NAME, config=NAME, network=NAME, volume=NAME, publish=8080, ancestor=IMAGE"
)
@list_format_option
@quiet_option
@click.pass_obj
def ls(session: CliSession, filters: dict[str, list[str]], form: str, quiet: bool) -> None:
    services = session.client.get("/services", filters=filters, status=True)
    print_services(services, form=form, quiet=quiet)


def print_services(services: list[dict[str, Any]], *, form: str, quiet: bool) -> None:
    services = sorted(services, key=lambda s: s["Spec"]["Name"])
    completed = {"Replicas": ("REPLICAS", lambda s: format_replicas(s, detailed=True))}
    optional = [name for name, has_value in OPTIONAL_COLUMNS.items() if any(map(has_value, services))]
    visible = [*DEFAULT_COLUMNS, *optional]
    print_list(
        services,
        COLUMNS if form else {**COLUMNS, **completed},
        visible,
        form=form,
        quiet="ID" if quiet else "",
        minor=("ID", "Mode", "Image"),
        raw=_raw_service,
    )


def service_mode(service: dict[str, Any]) -> str:
    """Return "replicated", "global", "replicated job" or "global job"."""
    names = {"Global": "global", "ReplicatedJob": "replicated job", "GlobalJob": "global job"}
    mode = service["Spec"].get("Mode") or {}
    return next((name for key, name in names.items() if mode.get(key) is not None), "replicated")


def format_replicas(service: dict[str, Any], *, detailed: bool = False) -> str:
    """Format the REPLICAS column: "2/3", "2/3 (max 1 per node)", or "0/1 (1/1 completed)" for a job.

    With `detailed`, also count completed tasks for non-job services, and mark services that are stopped, unhealthy or awaiting
    approval.
    """
    status = service.get("ServiceStatus") or {}
    counts = f"{status.get('RunningTasks', 0)}/{status.get('DesiredTasks', 0)}"
    note = _replicas_note(service, detailed=detailed)
    return f"{counts} ({note})" if note else counts


def _replicas_note(service: dict[str, Any], *, detailed: bool) -> str:
    if detailed and service.get("Stopped"):
        return "stopped"
    done, total = _count_completions(service)
    if (done and detailed) or "job" in service_mode(service):
        return f"{done}/{total} completed"
    if detailed and (service.get("Trial") or {}).get("AskedAt"):
        return "awaiting approval"
    if detailed and read_health_cause(service) in UNHEALTHY_REASONS and service["Health"]["State"] == "failed":
        return "unhealthy"
    limit = ((service["Spec"].get("TaskTemplate") or {}).get("Placement") or {}).get("MaxReplicas")
    return f"max {limit} per node" if limit else ""


def _count_completions(service: dict[str, Any]) -> tuple[int, int]:
    """Return how many tasks have completed, and how many are expected to."""
    status = service.get("ServiceStatus") or {}
    health = service.get("Health") or {}
    job = (service["Spec"].get("Mode") or {}).get("ReplicatedJob") or {}
    done = health.get("Done") or status.get("CompletedTasks", 0)
    total = health.get("Wanted") or job.get("TotalCompletions") or status.get("DesiredTasks", 0) + done
    return done, total


def _raw_service(service: dict[str, Any]) -> dict[str, object]:
    status = service.get("ServiceStatus") or {}
    counts = {name: status.get(name, 0) for name in ("RunningTasks", "DesiredTasks", "CompletedTasks")}
    next_run = service["JobStatus"]["NextRun"] if format_next_run(service) else None
    return {**counts, "NextRun": next_run}


def format_service_ports(service: dict[str, Any]) -> str:
    ports = (service.get("Endpoint") or {}).get("Ports") or []
    return ", ".join(
        f"*:{p['PublishedPort']}->{p['TargetPort']}/{p['Protocol']}" for p in ports if p.get("PublishMode") != "host"
    )


def service_image_name(spec: dict[str, Any]) -> str:
    """Return the image name without its digest."""
    container = (spec.get("TaskTemplate") or spec).get("ContainerSpec") or {}
    return str(container.get("Image", "")).partition("@")[0]


COLUMNS: Columns = {
    "ID": ("ID", lambda s: short_id(s["ID"])),
    "Name": ("NAME", lambda s: s["Spec"]["Name"]),
    "Mode": ("MODE", service_mode),
    "Replicas": ("REPLICAS", format_replicas),
    "Image": ("IMAGE", lambda s: service_image_name(s["Spec"])),
    "Ports": ("PORTS", format_service_ports),
    "URLs": ("URLS", lambda s: ", ".join(s.get("URLs") or ())),
    "NextRun": ("NEXT RUN", format_next_run),
}
# shown only if at least one service has a value
OPTIONAL_COLUMNS = {
    "URLs": lambda s: s.get("URLs"),
    "NextRun": format_next_run,
}
