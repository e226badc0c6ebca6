"""`shoal service history`."""

from __future__ import annotations

import shlex
from typing import Any

from cli.api.urls import item
from cli.flags.grammar import command, pass_session
from cli.flags.shared import list_format_option, name
from cli.service.runs import runs_of
from cli.session import Session
from cli.show.listing import Columns, print_list
from cli.show.units import ago_text
from cli.visible import visible
from common.notation.times import seconds
from common.notation.units import duration_text

SHOWN = ["Run", "Due", "Started", "Took", "State", "ExitCode", "Error"]


@command(usage="JOB", examples=["shoal service history backup", "shoal service logs --run 7 backup"])
@list_format_option
@name("JOB")
@pass_session
def history(session: Session, form: str, name: str) -> None:
    found = session.client.get(item("services", name))
    print_list(list(reversed(runs_of(found))), COLUMNS, SHOWN, form=form)


def _took(run: dict[str, Any]) -> str:
    if not run.get("EndedAt") or not run.get("StartedAt"):
        return ""
    return duration_text(max(round(seconds(run["EndedAt"]) - seconds(run["StartedAt"])), 0) * 10**9)


def _is_over(run: dict[str, Any]) -> bool:
    return run["State"] in ("complete", "failed")


COLUMNS: Columns = {
    "Run": ("RUN", lambda r: str(r.get("Number", 0)) if r.get("StartedAt") else ""),
    "Due": ("DUE", lambda r: r["Due"][:16].replace("T", " ") + " UTC" if r.get("Due") else ""),
    "Started": ("STARTED", lambda r: ago_text(r["StartedAt"]) if r.get("StartedAt") else ""),
    "Took": ("TOOK", _took),
    "State": ("STATE", lambda r: r["State"]),
    "ExitCode": ("EXIT CODE", lambda r: str(r.get("ExitCode", 0)) if _is_over(r) else ""),
    "Error": ("ERROR", lambda r: visible(r.get("Err", ""))),
    "Args": ("ARGS", lambda r: visible(shlex.join(r.get("Args") or ()))),
}
