"""Implements `shoal service inspect`."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any

import click

from cli.api.urls import object_path
from cli.commands.service.ls import service_image_name, service_mode
from cli.flags.command import ShoalCommand
from cli.flags.shared import format_option
from cli.names.arguments import names_argument
from cli.names.project_services import fetch_service
from cli.service.canary import format_canary_comparison
from cli.service.runs import job_runs
from cli.session import CliSession
from cli.show.listing import format_labels
from cli.show.objects import print_objects
from common.notation.rollouts import APPROVE
from common.notation.units import duration_text
from common.text.sizes import format_binary_size


@click.command(cls=ShoalCommand, usage="SERVICE [SERVICE...]", examples=["shoal service inspect --pretty web"])
@format_option
@click.option("--pretty", is_flag=True, help="Print the information in a human-friendly format")
@names_argument("SERVICE")
@click.pass_obj
def inspect(session: CliSession, form: str, pretty: bool, names: tuple[str, ...]) -> None:
    if pretty and form:
        raise click.UsageError("conflicting options: --format and --pretty")

    def summary(service: dict[str, Any]) -> Iterator[str]:
        yield from format_service_pretty(service)
        yield from format_canary_comparison(session.client, service)

    def fetch(name: str) -> Any:
        return fetch_service(session.client, name, explain=pretty or None)

    if pretty:
        print_objects(names, fetch, summary=summary)
    else:
        print_objects(session.client.read_ahead(names, partial(object_path, "services")), fetch, form)


def format_service_pretty(service: dict[str, Any]) -> Iterator[str]:
    spec = service["Spec"]
    yield from _format_fields("", ID=service["ID"], Name=spec["Name"], Labels=format_labels(spec.get("Labels")))
    yield from _format_fields("", **{"Service Mode": service_mode(service).capitalize()})
    replicated = (spec.get("Mode") or {}).get("Replicated")
    if replicated is not None:
        yield from _format_fields(" ", Replicas=replicated.get("Replicas", 0))
    yield from _format_section("Autoscale", _autoscale_fields(service))
    yield from _format_section("UpdateStatus", _update_status_fields(service.get("UpdateStatus") or {}))
    yield from _format_section("Schedule", _schedule_fields(service))
    placement = _placement_fields(spec["TaskTemplate"].get("Placement") or {})
    yield from _format_section("Placement", {**placement, "Rebalancing": service.get("Rebalancing")})
    yield from _format_section(
        "UpdateConfig", {**_rollout_fields(spec.get("UpdateConfig") or {}), **_canary_fields(spec.get("Canary") or {})}
    )
    yield from _format_section("RollbackConfig", _rollout_fields(spec.get("RollbackConfig") or {}))
    yield from _format_section("ContainerSpec", _container_fields(spec))
    yield from _format_fields("", **{"Registry Credentials": service.get("RegistryAccount")})
    yield from _format_section("Resources", _resource_fields(spec["TaskTemplate"].get("Resources") or {}))
    yield from _format_section(
        "Networks", {"": " ".join(n["Target"] for n in spec["TaskTemplate"].get("Networks") or [])}
    )
    endpoint = service.get("Endpoint") or {}
    yield from _format_fields("", **{"Endpoint Mode": (endpoint.get("Spec") or {}).get("Mode")})
    for port in endpoint.get("Ports") or []:
        published = f"PublishedPort = {port.get('PublishedPort', 0)}"
        routing = "".join(
            f" {name} = {port[name]}" for name in ("HostIP", "Policy", "HealthPort", "ProxyProtocol") if port.get(name)
        )
        yield (
            f"Ports: {published} Protocol = {port['Protocol']} TargetPort = "
            f"{port['TargetPort']} PublishMode = {port['PublishMode']}{routing}"
        )
    for url in service.get("URLs") or ():
        yield f"URL:\t{url}"


def _format_section(title: str, values: dict[str, Any]) -> Iterator[str]:
    lines = list(_format_fields(" ", **values))
    if lines:
        yield f"{title}:"
        yield from lines


def _format_fields(indent: str, **values: Any) -> Iterator[str]:
    for name, value in values.items():
        if value not in (None, "", [], {}):
            yield f"{indent}{name + ':' if name else ''}\t{value}" if name else f"{indent}{value}"


def _autoscale_fields(service: dict[str, Any]) -> dict[str, Any]:
    rule, last = service["Spec"].get("Autoscale"), service.get("Scaling") or {}
    if not rule:
        return {}
    resources = service["Spec"]["TaskTemplate"].get("Resources") or {}
    lines = {"Tasks": f"{rule.get('Min', 1)} to {rule.get('Max', 1)}"}
    for name, key, fallback in (("CPU", "NanoCPUs", "one CPU"), ("Memory", "MemoryBytes", "")):
        if percent := rule.get(name):
            lines[name] = f"{percent}% of {_describe_baseline(resources, key) or fallback}"
    if rule.get("URL"):
        source = f"{rule['Metric']} at {rule['URL']}" if rule.get("Metric") else rule["URL"]
        lines["Metric"] = f"{source}, {rule['PerTask']:g} per task"
    lines["Scale Down After"] = duration_text(rule.get("DownAfter", 300 * 10**9))
    if "At" in last:
        lines["Last Change"] = f"{last['At']}, from {last.get('Before', 0)}: {last.get('Why', '')}"
    return {**lines, "Error": last.get("Trouble")}


def _describe_baseline(resources: dict[str, Any], key: str) -> str:
    """Describe what autoscaling percentages are relative to: the reservation if set, otherwise the limit."""
    kinds = (("Reservations", "a task's reservation"), ("Limits", "a task's limit"))
    return next((text for kind, text in kinds if (resources.get(kind) or {}).get(key)), "")


def _update_status_fields(status: dict[str, Any]) -> dict[str, Any]:
    return {
        "State": status.get("State"),
        "Started": status.get("StartedAt"),
        "Completed": status.get("CompletedAt"),
        "Message": status.get("Message"),
    }


def _schedule_fields(service: dict[str, Any]) -> dict[str, Any]:
    schedule, status = service["Spec"].get("Schedule"), service.get("JobStatus") or {}
    if not schedule:
        return {}
    last = next((run for run in reversed(job_runs(service)) if run["State"] != "skipped"), None)
    return {
        "Cron": f"{schedule['Cron']} ({schedule.get('Timezone') or 'UTC'})",
        "Overlap": schedule.get("Overlap") or "allow",
        "Start deadline": duration_text(schedule["StartDeadline"]) if schedule.get("StartDeadline") else None,
        "Next run": status.get("NextRun"),
        "Last run": f"{last['StartedAt']} ({last['State']})" if last else None,
    }


def _placement_fields(placement: dict[str, Any]) -> dict[str, Any]:
    preferences = [p["Spread"]["SpreadDescriptor"] for p in placement.get("Preferences") or []]
    return {
        "Constraints": ", ".join(placement.get("Constraints") or []),
        "Preferences": ", ".join(f"spread={descriptor}" for descriptor in preferences),
        "Max Replicas Per Node": placement.get("MaxReplicas"),
    }


def _rollout_fields(config: dict[str, Any]) -> dict[str, Any]:
    if not config:
        return {}
    return {
        "Parallelism": config.get("Parallelism"),
        "Delay": duration_text(config.get("Delay") or 0) if config.get("Delay") else None,
        "On failure": config.get("FailureAction") or None,
        "Monitoring Period": duration_text(config["Monitor"]) if config.get("Monitor") else None,
        "Max failure ratio": config.get("MaxFailureRatio", 0),
        "Update order": config.get("Order") or None,
    }


def _canary_fields(canary: dict[str, Any]) -> dict[str, Any]:
    if not canary:
        return {}
    bake_time = canary.get("Quiet", 0)
    return {"Canary": canary["Tasks"], "Promote after": duration_text(bake_time) if bake_time else APPROVE}


def _container_fields(spec: dict[str, Any]) -> dict[str, Any]:
    container = spec["TaskTemplate"].get("ContainerSpec") or {}
    return {
        "Image": service_image_name(spec),
        "Command": " ".join(container.get("Command") or []),
        "Args": " ".join(container.get("Args") or []),
        "Env": " ".join(container.get("Env") or []),
        "Dir": container.get("Dir"),
        "User": container.get("User"),
        "Mounts": ", ".join(
            f"{m.get('Source', '')} -> {m['Target']} ({m['Type']})" for m in container.get("Mounts") or []
        ),
        "Secrets": " ".join(s["SecretName"] for s in container.get("Secrets") or []),
        "Configs": " ".join(c["ConfigName"] for c in container.get("Configs") or []),
    }


def _resource_fields(resources: dict[str, Any]) -> dict[str, Any]:
    lines = {}
    for kind in ("Reservations", "Limits"):
        amounts = resources.get(kind) or {}
        cpu, memory = amounts.get("NanoCPUs"), amounts.get("MemoryBytes")
        parts = ([f"{cpu / 1e9:g} CPU"] if cpu else []) + ([f"{format_binary_size(memory)} memory"] if memory else [])
        lines[kind] = ", ".join(parts)
    return lines
