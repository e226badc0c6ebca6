"""Implements `shoal doctor`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import click

from cli.api.errors import SilentExit
from cli.escape import escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option
from cli.session import CliSession
from cli.show.listing import ColumnsOf, print_list
from cli.show.style import colorize, should_use_color
from common.text.name_lists import format_name_list

if TYPE_CHECKING:
    from common.responses.doctor import CheckupJson, DoctorFindingJson

CHECKUP_PATH = "/shoal/v1/checkup"
REPAIR_PATH = "/shoal/v1/repair"
FINDING_COLUMNS: ColumnsOf[DoctorFindingJson] = {
    "Level": ("LEVEL", lambda one: one["level"]),
    "Node": ("NODE", lambda one: one["node"]),
    "Topic": ("TOPIC", lambda one: one["topic"]),
    "Text": ("MESSAGE", lambda one: one["text"]),
    "Next": ("NEXT STEP", lambda one: one["next"]),
}
_LEVEL_COLORS = {"error": "red", "warning": "yellow", "unknown": "magenta", "repaired": "green"}
_MAX_LISTED_NODES = 5  # nodes listed per finding
_LEVEL_WIDTH = max(map(len, _LEVEL_COLORS))


@click.command(
    cls=ShoalCommand, examples=["shoal doctor", "shoal doctor --repair", "shoal doctor --format '{{.Node}}: {{.Text}}'"]
)
@click.option(
    "--repair",
    is_flag=True,
    help="Apply safe repairs to node networks and required kernel settings",
)
@list_format_option
@click.pass_obj
def doctor(session: CliSession, repair: bool, form: str) -> None:
    """Checks clocks, disks, memory, firewalls, ports, required programs, versions, certificates, managers, cgroups, kernels,
    networks, services, routes and the registry. Nodes send test packets to each other to find NAT, firewall and MTU problems.

    Findings are listed by severity, each with a suggested fix. Exits with 1 if there are errors; warnings and checks that could not
    run do not affect the exit code.
    """
    report: CheckupJson = session.client.post(REPAIR_PATH if repair else CHECKUP_PATH, {})
    if form:
        print_list(report["findings"], FINDING_COLUMNS, [*FINDING_COLUMNS], form=form)
    else:
        print(*format_doctor_report(report, color=should_use_color()), sep="\n")
    if any(finding["level"] == "error" for finding in report["findings"]):
        raise SilentExit(1)


def format_doctor_report(report: CheckupJson, *, color: bool = False) -> Iterator[str]:
    groups = _group_findings(report["findings"])
    yield from format_findings(report["findings"], color=color)
    count = len(report["nodes"])
    scope = f"{count} node{'' if count == 1 else 's'}"
    levels = [level for level, _, _ in groups]
    counts = [_format_count(levels.count(level), level) for level in _LEVEL_COLORS if level in levels]
    yield f"Checked {scope}: {', '.join(counts) or 'no problems found'}."


def format_findings(findings: list[DoctorFindingJson], *, color: bool = False) -> Iterator[str]:
    """Yield each finding with its suggested next step. Identical findings from several nodes are merged."""
    for (level_name, text, step), nodes in _group_findings(findings).items():
        level = level_name.ljust(_LEVEL_WIDTH)
        yield (
            f"{colorize(level, _LEVEL_COLORS.get(level_name, '')) if color else level} "
            f" {escape_control_chars(_format_node_prefix(nodes) + text)}"
        )
        if step:
            yield f"{'':{_LEVEL_WIDTH}}  → {escape_control_chars(step)}"


def _group_findings(findings: list[DoctorFindingJson]) -> dict[tuple[str, str, str], list[str]]:
    groups: dict[tuple[str, str, str], list[str]] = {}
    for finding in findings:
        groups.setdefault((finding["level"], finding["text"], finding["next"]), []).append(finding["node"])
    return groups


def _format_node_prefix(nodes: list[str]) -> str:
    return f"{format_name_list(nodes, _MAX_LISTED_NODES)}: " if nodes[0] else ""


def _format_count(count: int, level: str) -> str:
    return f"{count} {level}" + ("s" if count > 1 and level in ("error", "warning") else "")
