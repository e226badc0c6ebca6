"""Renders the report of `shoal status` so that it fits one screen."""

from __future__ import annotations

import textwrap
from collections.abc import Mapping, Sequence
from itertools import chain
from typing import TYPE_CHECKING

from cli.escape import escape_control_chars
from cli.show.request_counts import format_request_counts
from cli.show.revision_source import describe_source
from cli.show.status_area import truncate_to_width
from cli.show.style import colorize
from cli.show.units import ellipsize, format_timestamp_age, humanize_duration

if TYPE_CHECKING:
    from common.responses.status import (
        DeployStatusJson,
        InterruptionJson,
        MemoryKillsJson,
        ProblemJson,
        RestartsJson,
        ServiceStatusJson,
        StatusJson,
        VolumeStatusJson,
    )

WIDTH = 80
HEIGHT = 23  # lines; one more is left for the prompt
_MAX_NAME_WIDTH = 24
_MIN_PROBLEM_HEIGHT = 10  # lines that problems can use even if services must be omitted
_MAX_TEXT_LINES = 3  # for one problem, without its remedy
_MAX_REMEDY_LINES = 5
_MAX_VOLUME_ROWS = 4
_MAX_MAINTENANCE_LINES = 3
_MAX_REQUEST_LINES = 3
_MAX_RESTART_CAUSE_LINES = 2
_MAX_INTERRUPTED_NAMES = 3  # services that one line names
_MAX_CROWDED_ROW_LINES = 2  # for one service, if not all addresses fit
_UNLIMITED = 1 << 30
_LEVELS = ("error", "warning", "ok")  # most severe first
_LEVEL_COLORS = {"error": "red", "warning": "yellow", "ok": "green"}
_LEVEL_SUMMARIES = {"error": "not working", "warning": "needs attention", "ok": "working"}
_PROBLEM_INDENT = " " * len("warning  ")


class StatusReport:
    """Formats a response of the status endpoint. `addresses` holds the URLs and ports by service name.

    With `trunc`, the least important rows are omitted if the report would be higher than the screen. Only the services that
    have an address or a problem, and the failover fixes of a stack without problems, can exceed it.
    """

    def __init__(
        self, status: StatusJson, addresses: Mapping[str, Sequence[str]], *, trunc: bool = True, color: bool = False
    ) -> None:
        self._status = status
        self._addresses = addresses
        self._trunc = trunc
        self._color = color

    def lines(self) -> list[str]:
        heading = [*self._heading(), *self._maintenance_section(), *self._request_section(), *self._preview_section()]
        volumes = self._volume_section()
        height = self._limit(HEIGHT) - len(heading) - len(volumes) - len(self._failover_section(0))
        left_by_services = height - len(self._service_section(_UNLIMITED)) - len(self._restart_section(0))
        problems = self._problem_section(max(left_by_services, _MIN_PROBLEM_HEIGHT))
        services = self._service_section(height - len(problems) - len(self._restart_section(0)))
        restarts = self._restart_section(height - len(problems) - len(services))
        interruptions = self._interruption_section(height - len(problems) - len(services) - len(restarts))
        lines = [*heading, *services, *restarts, *interruptions, *volumes, *problems]
        if self._trunc:
            lines = [truncate_to_width(line, WIDTH) for line in lines]

        may_scroll = bool(self._status["Stack"]) and not self._status["Problems"]
        failover_height = _UNLIMITED if may_scroll else self._limit(HEIGHT) - len(lines)
        return [*lines, *self._failover_section(failover_height)]

    def _limit(self, lines: int) -> int:
        return lines if self._trunc else _UNLIMITED

    def _paint(self, text: str, level: str) -> str:
        return colorize(text, _LEVEL_COLORS[level]) if self._color else text

    def _short_name(self, name: str) -> str:
        stack = self._status["Stack"]
        name = escape_control_chars(name.removeprefix(f"{stack}_") if stack else name)
        return ellipsize(name, self._limit(_MAX_NAME_WIDTH))

    def _heading(self) -> list[str]:
        status = self._status
        subject = f"Stack {status['Stack']}" if status["Stack"] else "Cluster"
        title = f"{subject}: {self._paint(_summarize_status(status), status['Level'])}"
        if any(problem.get("Check") == "store" for problem in status["Problems"]):
            return [f"{subject}: {self._paint('store unavailable', 'error')} (showing the last known state)"]
        if status["Stack"] and self._maintenance_section():
            title += ", in maintenance"
        if cluster := status["Cluster"]:
            backup = _format_optional_age(cluster["LastBackupAt"])
            title += f" ({cluster['ReadyNodes']}/{cluster['Nodes']} nodes ready, last cluster backup: {backup})"
        if not status["Deploys"]:
            return [title]

        deploy = max(status["Deploys"], key=lambda deploy: str(deploy["At"]))
        stack = "" if status["Stack"] else f"{deploy['Stack']} "
        author = f" by {deploy['By']}" if deploy["By"] else ""
        outcome = f", {deploy['Status']}" if deploy["Status"] else ""
        age = format_timestamp_age(deploy["At"]).lower()
        lines = [f"Last deploy: {stack}revision {deploy['Revision']}{outcome}, {age}{author}"]
        lines += _describe_serving(deploy)
        return [title, *map(escape_control_chars, lines)]

    def _maintenance_section(self) -> list[str]:
        lines = []
        for service in self._status["Services"]:
            if service["Maintenance"]:
                lines.append(f"Maintenance: until `shoal service maintenance off {service['Name']}`")
            addresses = service["MaintenanceRoutes"]
            lines += [f"Maintenance: {address} has the route option `maintenance`" for address in addresses]
        rows = [[escape_control_chars(line)] for line in lines]
        return _fit_rows(rows, self._limit(_MAX_MAINTENANCE_LINES), "sites in maintenance")

    def _preview_section(self) -> list[str]:
        previews = self._status.get("Previews")
        if not previews or not previews["Count"]:
            return []
        failures = [problem for problem in previews["Problems"] if not problem["InProgress"]]
        failing = {stack for problem in failures if (stack := problem["Stack"])}
        if not failing:
            return [f"Previews: {previews['Count']} (see `shoal preview ls`)"]
        return [f"Previews: {previews['Count']}, {len(failing)} with problems (see `shoal status -p {min(failing)}`)"]

    def _request_section(self) -> list[str]:
        if not self._status["Services"]:
            return []
        rows = [[line] for line in format_request_counts(self._status)]
        return _fit_rows(rows, self._limit(_MAX_REQUEST_LINES), "routes")

    def _service_section(self, height: int) -> list[str]:
        services = sorted(self._status["Services"], key=lambda service: _LEVELS.index(service["Level"]))
        if not services and self._preview_section():
            return []
        if not services:
            return ["", "No services are deployed. Run `shoal up` in a directory with a compose file."]

        name_width = max(len("SERVICE"), *(len(self._short_name(service["DisplayName"])) for service in services))
        count_width = max(len("TASKS"), *(len(_format_task_count(service)) for service in services))
        header = f"{'SERVICE':<{name_width}}  {'TASKS':<{count_width}}  {'STATE':<9}  ADDRESS"
        indent = " " * header.index("ADDRESS")

        rows = []
        for service in services:
            state = self._paint(f"{service['State']:<9}", service["Level"])
            start = f"{self._short_name(service['DisplayName']):<{name_width}}  {_format_task_count(service):<{count_width}}  {state}  "
            rows.append(self._address_lines(start, indent, self._addresses.get(service["Name"], ())))
        if sum(map(len, rows)) > height - 2:
            rows = [row[:_MAX_CROWDED_ROW_LINES] for row in rows]
        if sum(map(len, rows)) <= height - 2:
            return ["", header, *chain.from_iterable(rows)]

        essential = self._find_essential_services()
        named = [(service["Name"], row) for service, row in zip(services, rows, strict=True)]
        lines = [line for name, row in named if name in essential for line in row]
        others = [row for name, row in named if name not in essential]
        return ["", header, *lines, *_fit_rows(others, height - 2 - len(lines), "services")]

    def _find_essential_services(self) -> set[str]:
        """Return the names of the services that are never omitted."""
        problems = (*self._status["Problems"], *self._status["Notices"])
        subjects = {problem.get("Subject") for problem in problems}
        return {
            each["Name"]
            for each in self._status["Services"]
            if each["Level"] != "ok" or each["Name"] in subjects or self._addresses.get(each["Name"])
        }

    def _address_lines(self, start: str, indent: str, addresses: Sequence[str]) -> list[str]:
        """Return one line per address. An address that is too long for its column gets a whole line, so that it stays usable."""
        lines = [start.rstrip()]
        for number, address in enumerate(map(escape_control_chars, addresses)):
            if len(indent) + len(address) > self._limit(WIDTH):
                lines.append(f"  {address}")
            elif number:
                lines.append(indent + address)
            else:
                lines[0] = start + address
        return lines

    def _restart_section(self, height: int) -> list[str]:
        """List the latest restarts and kills for memory first. Even without any height, one line reports that there are some."""
        events = []
        for service in self._status["Services"]:
            if restarts := service["Restarts"]:
                events.append((restarts["LastAt"], self._restart_lines(service, restarts)))
            if kills := service.get("MemoryKills"):
                events.append((kills["LastAt"], self._memory_kill_lines(service, kills)))
        if not events:
            return []

        events.sort(key=lambda event: event[0], reverse=True)
        rows = [row for _, row in events]
        lines = _fit_rows(rows, height - 1, "restarts")
        if lines[0] != rows[0][0]:  # not even the first row fits
            return ["Tasks have restarted recently: add --no-trunc to list the restarts"]
        return ["", *lines]

    def _restart_lines(self, service: ServiceStatusJson, restarts: RestartsJson) -> list[str]:
        name = self._short_name(service["DisplayName"])
        age = format_timestamp_age(restarts["LastAt"]).lower()
        if restarts["Truncated"]:
            when = f"{restarts['Count']}+ times, last {age}"
        elif restarts["Count"] > 1:
            when = f"{restarts['Count']} times, last {age}"
        else:
            when = age
        text = escape_control_chars(f"{name} restarted {when}: {restarts['LastError']}")
        return self._wrap_cause(text)

    def _memory_kill_lines(self, service: ServiceStatusJson, kills: MemoryKillsJson) -> list[str]:
        name = self._short_name(service["DisplayName"])
        age = format_timestamp_age(kills["LastAt"]).lower()
        if kills["Count"] > 1:
            summary = f"{kills['Count']} processes killed for memory, last {age}"
        else:
            summary = f"a process killed for memory {age}"
        return self._wrap_cause(escape_control_chars(f"{name} had {summary}: {kills['LastCause']}"))

    def _wrap_cause(self, text: str) -> list[str]:
        max_lines = self._limit(_MAX_RESTART_CAUSE_LINES)
        return textwrap.wrap(
            text, WIDTH, max_lines=max_lines, subsequent_indent="  ", placeholder=" …", break_on_hyphens=False
        )

    def _interruption_section(self, height: int) -> list[str]:
        """List the stops that no command caused, latest first, with one row per node and reason. They use only spare lines."""
        stopped = [(each, last) for each in self._status["Services"] if (last := each["LastInterruption"])]
        stopped.sort(key=lambda pair: pair[1]["At"], reverse=True)
        groups: dict[tuple[str, str], tuple[InterruptionJson, list[str]]] = {}
        for service, last in stopped:
            _, names = groups.setdefault((last["Node"], last["StopReason"]), (last, []))
            names.append(self._short_name(service["DisplayName"]))

        rows = [self._interruption_lines(last, sorted(names)) for last, names in groups.values()]
        if not rows or height < 2:
            return []
        return ["", *_fit_rows(rows, height - 1, "stops")]

    def _interruption_lines(self, interruption: InterruptionJson, names: Sequence[str]) -> list[str]:
        shown = names[: self._limit(_MAX_INTERRUPTED_NAMES)]
        subject = ", ".join(shown)
        if len(names) > len(shown):
            subject += f" and {len(names) - len(shown)} more"
        node = interruption["Node"] or "a removed node"
        age = format_timestamp_age(interruption["At"]).lower()
        return self._wrap_cause(escape_control_chars(f"{subject} stopped on {node} {age}: {interruption['Text']}"))

    def _volume_section(self) -> list[str]:
        volumes = self._status["Volumes"]
        if not volumes:
            return []
        cells = [("VOLUME", "NODE", "COPIES", "LAG", "LAST BACKUP"), *map(self._volume_cells, volumes)]
        widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
        header, *rows = ("  ".join(map(str.ljust, row, widths)).rstrip() for row in cells)
        return ["", header, *_fit_rows([[row] for row in rows], self._limit(_MAX_VOLUME_ROWS), "volumes")]

    def _volume_cells(self, volume: VolumeStatusJson) -> tuple[str, str, str, str, str]:
        node = ellipsize(escape_control_chars(volume["Node"]), self._limit(14))
        copies = f"{volume['Replicas']}/{volume['DesiredReplicas']}" if volume["DesiredReplicas"] else "none"
        has_backups = volume["LastBackupAt"] or volume["BackupTarget"]
        backup = _format_optional_age(volume["LastBackupAt"]) if has_backups else "not scheduled"
        return self._short_name(volume["Name"]), node, copies, _format_lag(volume["LagSeconds"]), backup

    def _failover_section(self, height: int) -> list[str]:
        """Show the fixes in full, because users copy them. If they do not fit, only name the services."""
        blocked = self._status["CannotFailOver"]
        lines = []
        for each in blocked:
            text = f"{self._short_name(each['Service'])} cannot fail over: {each['Reason']}. {each['Remedy']}"
            lines += ["", *textwrap.wrap(escape_control_chars(text), WIDTH, break_on_hyphens=False)]
            lines += (f"  {escape_control_chars(line)}" for line in each["Lines"])
        if not lines or len(lines) <= height:
            return lines

        names = ", ".join(self._short_name(each["Service"]) for each in blocked)
        summary = f"Cannot fail over (add --no-trunc for the fixes): {names}"
        return textwrap.wrap(summary, WIDTH, max_lines=_MAX_TEXT_LINES, placeholder=" …", break_on_hyphens=False)

    def _problem_section(self, height: int) -> list[str]:
        problems = (*self._status["Problems"], *self._status["Notices"])
        rows = [self._problem_lines(problem) for problem in problems]
        return ["", *_fit_rows(rows, height - 1, "problems")] if rows else []

    def _problem_lines(self, problem: ProblemJson) -> list[str]:
        first, *rest = self._wrap(problem["Text"])
        if problem["Remedy"]:
            rest += self._wrap(f"→ {problem['Remedy']}", _MAX_REMEDY_LINES, " … (add --no-trunc for the rest)")
        level = self._paint(problem["Level"].ljust(len(_PROBLEM_INDENT)), problem["Level"])
        return [level + first, *(_PROBLEM_INDENT + line for line in rest)]

    def _wrap(self, text: str, height: int = _MAX_TEXT_LINES, placeholder: str = " …") -> list[str]:
        width = WIDTH - len(_PROBLEM_INDENT)
        max_lines = self._limit(height)
        return textwrap.wrap(
            escape_control_chars(text), width, max_lines=max_lines, placeholder=placeholder, break_on_hyphens=False
        )


def _summarize_status(status: StatusJson) -> str:
    """Only a failing service means "not working": after a failover, the services work although a node is down."""
    has_failing_service = any(service["Level"] == "error" for service in status["Services"])
    if status["Level"] == "error" and not has_failing_service:
        return _LEVEL_SUMMARIES["warning"]
    return _LEVEL_SUMMARIES[status["Level"]]


def _fit_rows(rows: Sequence[Sequence[str]], height: int, noun: str) -> list[str]:
    """Return the lines of as many whole rows as fit into `height` lines, and a note about the others."""
    if not rows or sum(map(len, rows)) <= height:
        return [line for row in rows for line in row]
    lines: list[str] = []
    shown = 0
    while len(lines) + len(rows[shown]) < height:
        lines += rows[shown]
        shown += 1
    return [*lines, f"… and {len(rows) - shown} more: add --no-trunc to list all {noun}"]


def _format_task_count(service: ServiceStatusJson) -> str:
    return f"{service['Ready']}/{service['Desired']}"


def _format_optional_age(timestamp: str | None) -> str:
    return format_timestamp_age(timestamp).lower() if timestamp else "never"


def _format_lag(seconds: float | None) -> str:
    if seconds is None:
        return "-"
    return f"{seconds:.0f} s" if seconds < 120 else humanize_duration(seconds).lower()


def _describe_serving(deploy: DeployStatusJson) -> list[str]:
    """Name what serves. A stack without running services has only the last deploy's commit."""
    serving = deploy["Serving"]
    if not serving:
        source = describe_source(deploy["Source"])
        return [f"Commit: {source}"] if source else []

    lines = []
    for each in serving:
        services = f" in {', '.join(each['Services'])}" if len(serving) > 1 else ""
        if source := describe_source(each["Source"]):
            lines.append(f"Serving: commit {source}{services}")
        elif services or each["Revision"] != deploy["Revision"]:
            lines.append(f"Serving: revision {each['Revision']}{services}")
    return lines
