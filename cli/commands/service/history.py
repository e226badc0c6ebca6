"""Implements `shoal service history`."""

from __future__ import annotations

import shlex
from typing import Any

import click

from cli.escape import escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option
from cli.names.arguments import name_argument
from cli.names.project_services import fetch_service
from cli.service.runs import job_runs, with_waiting_state
from cli.session import CliSession
from cli.show.listing import Columns, print_list
from cli.show.units import format_timestamp_age
from common.notation.times import timestamp_seconds
from common.notation.units import duration_text

DEFAULT_COLUMNS = ["Run", "Due", "Started", "Took", "State", "ExitCode", "Error"]


@click.command(
    cls=ShoalCommand, usage="JOB", examples=["shoal service history backup", "shoal service logs --run 7 backup"]
)
@list_format_option
@name_argument("JOB")
@click.pass_obj
def history(session: CliSession, form: str, name: str) -> None:
    service = fetch_service(session.client, name)
    runs = [with_waiting_state(session.client, service, run) for run in reversed(job_runs(service))]
    print_list(runs, COLUMNS, DEFAULT_COLUMNS, form=form, minor=("Due",), raw=_raw_run)


def _format_run_duration(run: dict[str, Any]) -> str:
    if not run.get("EndedAt") or not run.get("StartedAt"):
        return ""
    return duration_text(max(round(timestamp_seconds(run["EndedAt"]) - timestamp_seconds(run["StartedAt"])), 0) * 10**9)


def _is_finished(run: dict[str, Any]) -> bool:
    return run["State"] in ("complete", "failed")


COLUMNS: Columns = {
    "Run": ("RUN", lambda r: str(r.get("Number", 0)) if r.get("StartedAt") else ""),
    "Due": ("SCHEDULED", lambda r: r["Due"][:16].replace("T", " ") + " UTC" if r.get("Due") else ""),
    "Started": ("STARTED", lambda r: format_timestamp_age(r["StartedAt"]) if r.get("StartedAt") else ""),
    "Took": ("DURATION", _format_run_duration),
    "State": ("STATE", lambda r: r["State"]),
    "ExitCode": ("EXIT CODE", lambda r: str(r.get("ExitCode", 0)) if _is_finished(r) else ""),
    "Error": ("ERROR", lambda r: escape_control_chars(r.get("Err", ""))),
    "Args": ("ARGS", lambda r: escape_control_chars(shlex.join(r.get("Args") or ()))),
}


def _raw_run(run: dict[str, Any]) -> dict[str, object]:
    return {
        "Run": run.get("Number", 0) if run.get("StartedAt") else None,
        "Due": run.get("Due"),
        "Started": run.get("StartedAt"),
        "Ended": run.get("EndedAt"),
        "ExitCode": run.get("ExitCode", 0) if _is_finished(run) else None,
    }
