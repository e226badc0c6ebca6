"""Declares the deployment plan that managers return (manager/stacks/plans/plan.py), and formats it for display."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING, cast

from cli.api.errors import ApiError
from cli.escape import echo, escape_control_chars
from cli.show.style import colorize, should_use_color

if TYPE_CHECKING:
    from common.responses.plans import DeployErrorJson, Plan, Step

_RERUN = "again"  # pseudo-action for an unchanged service whose exited tasks rerun
_ACTION_MARKERS = {"create": ("+", "green"), "update": ("~", "yellow"), "remove": ("-", "red"), _RERUN: (">", "yellow")}
_ACTION_SUMMARIES = {"create": "to create", "update": "to change", "remove": "to remove", _RERUN: "to run again"}
_MAX_VALUE_LENGTH = 200  # characters


def format_variable_sources(plan: Plan) -> list[str]:
    names_by_source: dict[str, list[str]] = {}
    for name, source in plan.get("Variables", {}).items():
        names_by_source.setdefault(source, []).append(escape_control_chars(name))
    return [f"Variables from {source}: {', '.join(names)}" for source, names in sorted(names_by_source.items())]


def format_deploy_plan(plan: Plan) -> list[str]:
    """Return the lines of a plan. Services come last, because readers care most about them."""
    steps = [(_display_action(step), step) for step in plan["Steps"] if _display_action(step) in _ACTION_MARKERS]
    if not steps:
        return [f"No changes: stack {plan['Name']} is up to date"]
    ordered = sorted(steps, key=lambda pair: pair[1]["Kind"] == "service")
    counts = Counter(action for action, _ in steps)
    summary = ", ".join(f"{counts[action]} {label}" for action, label in _ACTION_SUMMARIES.items() if counts[action])
    restarts = sum(step.get("Restarts", 0) for action, step in steps if action != _RERUN)
    restarts += sum(plan.get("IndirectRestarts", {}).values())
    return [line for action, step in ordered for line in _format_step(action, step)] + [
        f"{summary}; {restarts or 'no'} running task{'' if restarts == 1 else 's'} will restart"
    ]


def _display_action(step: Step) -> str:
    return _RERUN if step["Action"] == "keep" and step.get("Restarts") else step["Action"]


def _format_step(action: str, step: Step) -> Iterator[str]:
    mark, color = _ACTION_MARKERS[action]
    head = f"{mark} {step['Kind']} {escape_control_chars(step['Name'])}"
    yield colorize(head, color) if should_use_color() else head
    fields = step.get("Shown") or step.get("Fields") or []
    names = [escape_control_chars(field.get("DisplayName") or field["Name"]) for field in fields]
    width = max(map(len, names), default=0)
    for name, field in zip(names, fields, strict=True):
        old = _format_value(field.get("Old", ""))
        new = _format_value(field.get("New", ""))
        change = new if action == "create" else f"{old} → {new}"
        yield f"    {name:<{width}}  {change}"
    if restarts := step.get("Restarts"):
        tasks = "1 task" if restarts == 1 else f"{restarts} tasks"
        canaries = step.get("First")
        first = f", {canaries} of them first" if canaries else ""
        restart_text = f"will restart{first}: {', '.join(map(escape_control_chars, step.get('Why') or []))}"
        yield f"    {tasks} {'exited and will run again' if action == _RERUN else restart_text}"
        if step.get("Order"):
            yield f"    order: {_format_order(step)}; on failure: {step.get('FailureAction', '')}"
    if error := step.get("Trouble"):
        yield f"    {colorize(error, 'red') if should_use_color() else error}"


def _format_order(step: Step) -> str:
    text = step.get("Order", "")
    if previous := step.get("PreviousOrder"):
        text += f" (was {previous})"
    if reason := step.get("OrderReason"):
        text += f", because {reason}"
    return text


def _format_value(text: str) -> str:
    """Truncate a value for display. A pinned image keeps its name and the start of its digest, so changes stay visible."""
    escaped = escape_control_chars(text.replace("\n", " "))
    name, at, digest = escaped.partition("@sha256:")
    if at:
        return f"{name}@{digest[:12]}"
    return (escaped if len(escaped) <= _MAX_VALUE_LENGTH else f"{escaped[:_MAX_VALUE_LENGTH]}…") or "none"


def describe_removed_services(plan: Plan) -> list[str]:
    removed = (step for step in plan["Steps"] if step["Kind"] == "service" and step["Action"] == "remove")
    names = ", ".join(sorted(step["Name"].removeprefix(f"{plan['Name']}_") for step in removed))
    return [f"removing services that are not in the compose files: {names}"] if names else []


def print_plan_notes(plan: Plan) -> None:
    """Print the managers' notes about the compose file to stderr."""
    for note in plan.get("Notes") or ():
        echo(note, err=True)


def read_deploy_error(error: ApiError) -> DeployErrorJson:
    if isinstance(error.response_body, dict):
        return cast("DeployErrorJson", error.response_body)
    return {"message": error.reason}


def read_stops(error: ApiError) -> list[str]:
    return [*read_deploy_error(error).get("Stops", ())]
