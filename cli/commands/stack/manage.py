"""Implements `shoal stack ls`, `ps`, `services` and `rm`."""

from __future__ import annotations

import sys
from collections import Counter, defaultdict
from typing import TYPE_CHECKING, Any

import click

from cli.api.errors import ApiError, CliError
from cli.api.urls import object_path, stack_api_path
from cli.commands.service.ls import print_services
from cli.flags.command import ShoalCommand
from cli.flags.shared import filter_option, list_format_option, quiet_option, task_list_options
from cli.names.arguments import names_argument
from cli.session import CliSession
from cli.show.listing import Columns, print_list, raw_fields
from cli.show.tasks import print_tasks
from cli.stack.arguments import stack_argument, stack_name_option
from cli.stack.confirm.announce import announce_remote_target
from common.compose.labels import STACK_LABEL

if TYPE_CHECKING:
    from common.responses.plans import Plan

_STATE_NAMES = {"well": "running", "changing": "updating", "troubled": "degraded"}
_COLUMNS: Columns = {
    "Name": ("NAME", lambda s: s["Name"]),
    "Services": ("SERVICES", lambda s: str(s["Services"])),
    "Status": ("STATUS", lambda s: s["Status"]),
    "Orchestrator": ("ORCHESTRATOR", lambda s: "Swarm"),
}


@click.command(cls=ShoalCommand)
@list_format_option
@click.pass_obj
def ls(session: CliSession, form: str) -> None:
    stacks = defaultdict(list)
    for service in session.client.get("/services", filters={"label": [STACK_LABEL]}, status=True):
        stacks[service["Spec"]["Labels"][STACK_LABEL]].append(service)
    rows = [
        {"Name": name, "Services": len(stacks[name]), "Status": _summarize_states(stacks[name])}
        for name in sorted(stacks)
    ]

    visible = ["Name", "Services"]
    if sys.stdout.isatty():  # scripts expect Docker's two columns
        visible.append("Status")
    print_list(rows, _COLUMNS, visible, form=form, raw=raw_fields(Services="Services"))


def _summarize_states(stack_services: list[dict[str, Any]]) -> str:
    """Count the services in each state, as in "1 failing, 2 running"."""
    counts = Counter(map(_service_state, stack_services))
    return ", ".join(f"{count} {state}" for state, count in sorted(counts.items()))


def _service_state(service: dict[str, Any]) -> str:
    health = service.get("Health") or {}
    state: str = health.get("State", "unknown")
    if service.get("Stopped"):
        return "stopped"
    if state == "well" and health.get("Done", 0) == health.get("Wanted", 0):
        return "completed" if health.get("Done") else "idle"
    return _STATE_NAMES.get(state, state)


def _with_stack_filter(filters: dict[str, list[str]], stack: str) -> dict[str, list[str]]:
    return {**filters, "label": [*filters.get("label", []), f"{STACK_LABEL}={stack}"]}


@click.command(cls=ShoalCommand, usage="[STACK]")
@filter_option("name=shop_web, mode=replicated")
@list_format_option
@quiet_option
@stack_argument()
@click.pass_obj
def services(session: CliSession, filters: dict[str, list[str]], form: str, quiet: bool, name: str) -> None:
    matches = session.client.get("/services", filters=_with_stack_filter(filters, name), status=True)
    if not matches:
        raise CliError(f"nothing found in stack: {name}")
    print_services(matches, form=form, quiet=quiet)


@click.command(cls=ShoalCommand, usage="[STACK]")
@filter_option("name=shop_web.1, desired-state=running")
@task_list_options
@stack_argument()
@click.pass_obj
def ps(session: CliSession, /, filters: dict[str, list[str]], name: str, **shown: Any) -> None:
    tasks = session.client.get("/tasks", filters=_with_stack_filter(filters, name))
    if not tasks:
        raise CliError(f"nothing found in stack: {name}")
    print_tasks(session.client, tasks, **shown)


@click.command(cls=ShoalCommand, usage="STACK [STACK...]")
@stack_name_option
@names_argument("STACK", required=False)
@click.pass_obj
def rm(session: CliSession, project: str | None, names: tuple[str, ...]) -> None:
    if project and names:
        raise click.UsageError("STACK cannot be combined with -p: pass only one of them")
    if project:
        names = (project,)
    if not names:
        raise click.UsageError("Missing argument 'STACK [STACK...]'.")

    announce_remote_target(session, "Stack", *names)
    missing = []
    for stack in names:
        # A failed `docker stack deploy` can leave behind a node-local network from the compose file.
        local = session.client.get("/networks", filters={**_with_stack_filter({}, stack), "scope": ["local"]})
        try:
            plan: Plan = session.client.delete(stack_api_path(stack))
            steps = plan["Steps"]
        except ApiError as error:
            if error.status != 404:
                raise
            steps = []
            if not local:
                missing.append(error.reason)
        for step in steps:
            print(f"Removing {step['Kind']} {step['Name']}", flush=True)
        for network in local:
            print(f"Removing network {network['Name']}", flush=True)
            session.client.delete(object_path("networks", network["Id"]))
    if missing:
        raise CliError("\n".join(missing))
