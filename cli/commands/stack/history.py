"""Implements `shoal stack history`, and `stack builds`, which lists only the entries that have a build."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.urls import stack_api_path
from cli.escape import echo, escape_control_chars, escape_controls_keep_newlines
from cli.flags.command import ShoalCommand
from cli.flags.field import option_group
from cli.flags.shared import list_format_option, no_trunc_option
from cli.flags.usage import warn_ignored
from cli.follow.sync import builds_api_path, describe_build_outcome
from cli.session import CliSession
from cli.show.listing import ColumnsOf, print_list
from cli.show.revision_source import abbreviate_source
from cli.show.units import format_timestamp_age
from cli.stack.arguments import stack_argument

if TYPE_CHECKING:
    from common.responses.builds import BuildJson, BuildListJson, BuildLogJson
    from common.responses.stacks import HistoryEntryJson, RevisionJson, SourceJson, StackDetailJson

    class Entry(HistoryEntryJson):
        Services: int  # the number of services in the revision


_COLUMNS: ColumnsOf[Entry] = {
    "Number": ("REVISION", lambda entry: str(entry["Number"] or "")),
    "Build": ("BUILD", lambda entry: str(entry.get("Build") or "")),
    "At": ("DEPLOYED", lambda entry: format_timestamp_age(entry["At"])),
    "By": ("BY", lambda entry: entry.get("By", "")),
    "Services": ("SERVICES", lambda entry: str(entry["Services"]) if entry["Number"] else ""),
    "Note": ("NOTE", lambda entry: entry.get("Note", "")),
    "Commit": ("COMMIT", lambda entry: abbreviate_source(entry["Source"])),
    "Subject": ("SUBJECT", lambda entry: _format_subject(entry["Source"])),
    "Status": ("STATUS", lambda entry: entry.get("Status") or "unknown"),
    "Changes": ("CHANGES", lambda entry: "; ".join(entry.get("Changes") or ())),
    "Message": ("MESSAGE", lambda entry: entry.get("Message", "")),
}
_BUILD_COLUMNS: ColumnsOf[BuildJson] = {
    "Number": ("BUILD", lambda build: str(build["Number"])),
    "QueuedAt": ("QUEUED", lambda build: format_timestamp_age(build["QueuedAt"])),
    "Commit": ("COMMIT", lambda build: abbreviate_source(build["Source"])),
    "Subject": ("SUBJECT", lambda build: build["Source"]["Subject"]),
    "Status": ("STATUS", describe_build_outcome),
    "Attempts": ("ATTEMPTS", lambda build: str(build["Attempts"])),
    "Revision": ("REVISION", lambda build: str(build["Revision"] or "")),
    "Error": ("ERROR", lambda build: build["Error"].partition("\n")[0]),
}
_history_options = option_group(
    click.option("--log", is_flag=True, help="Print the log of a followed commit's build instead"),
    click.option("-n", "--number", type=int, metavar="BUILD", help="Build whose log to print (default: the latest)"),
    list_format_option,
    no_trunc_option,
    stack_argument(),
)


@click.command(
    cls=ShoalCommand, usage="[STACK]", examples=["shoal stack history shop", "shoal stack history --log -p shop"]
)
@_history_options
@click.pass_obj
def history(session: CliSession, log: bool, number: int | None, form: str, no_trunc: bool, name: str) -> None:
    """Shows the last 10 revisions and builds, newest first, with their outcome, their commit and what they changed.

    With --format, prints exactly one line for each revision.
    """
    _warn_about_ignored(log, number, form, no_trunc)
    if log:
        _print_log(session.client, name, number)
        return

    stack: StackDetailJson = session.client.get(stack_api_path(name))
    revisions = stack["Revisions"] if "Follow" in stack else require_revisions(stack)
    entries = _list_entries(stack, revisions, form)
    minor = ("Services", "By", "Note", "Subject")
    print_list(entries, _COLUMNS, _choose_columns(entries), form=form, trunc=not no_trunc, minor=minor, raw=_raw_entry)
    if not form:
        _print_messages(entries)
    if not stack["Strict"]:
        echo(f"Stack {name} is not strict", err=True)
    if follow := stack.get("Follow"):
        is_named = follow.get("ExplicitPath") or "Path" in follow  # the default is omitted
        project = follow.get("Path", "compose.yaml") if is_named else "the project"
        echo(escape_control_chars(f"Following {project} in {follow.get('URL', '')}"), err=True)
    if error := stack.get("Trouble"):
        echo(escape_controls_keep_newlines(f"Deployment failed: {error}"), err=True)


@click.command(cls=ShoalCommand, usage="[STACK]", examples=["shoal stack builds shop"])
@_history_options
@click.pass_obj
def builds(session: CliSession, log: bool, number: int | None, form: str, no_trunc: bool, name: str) -> None:
    """`shoal stack history` shows them too, together with the other deploys."""
    _warn_about_ignored(log, number, form, no_trunc)
    if log:
        _print_log(session.client, name, number)
        return
    state: BuildListJson = session.client.get(builds_api_path(name))
    listed = state["Builds"][::-1]
    print_list(listed, _BUILD_COLUMNS, [*_BUILD_COLUMNS], form=form, trunc=not no_trunc, minor=("Attempts", "Subject"))


def _warn_about_ignored(log: bool, number: int | None, form: str, no_trunc: bool) -> None:
    if log:
        warn_ignored({"--format": form, "--no-trunc": no_trunc}, "with --log")
    else:
        warn_ignored({"--number": number is not None}, "unless you also pass --log")


def _list_entries(stack: StackDetailJson, revisions: list[RevisionJson], form: str) -> list[Entry]:
    """Return the entries, newest first. Scripts rely on one line per revision with --format."""
    entries = stack["History"]
    if form not in ("", "table"):
        first_builds = {entry["Number"]: entry["Build"] for entry in reversed(entries)}
        entries = [_as_entry(revision, build=first_builds[revision["Number"]]) for revision in revisions]
    counts = {revision["Number"]: len(revision.get("Project", {}).get("services", ())) for revision in revisions}
    return [{**entry, "Services": counts.get(entry["Number"], 0)} for entry in reversed(entries)]


def _as_entry(revision: RevisionJson, *, build: int) -> HistoryEntryJson:
    return {
        "Number": revision["Number"],
        "Build": build,
        "At": revision["At"],
        "Source": revision.get("Source"),
        "Status": revision.get("Status", ""),
        "By": revision.get("By", ""),
        "Note": revision.get("Note", ""),
        "Message": revision.get("Message", ""),
        "Changes": revision.get("Changes"),
    }


def _format_subject(source: SourceJson | None) -> str:
    return source["Subject"] if source else ""


def _choose_columns(entries: list[Entry]) -> list[str]:
    build = ["Build"] if any(entry.get("Build") for entry in entries) else []
    source = ["Commit", "Subject"] if any(entry.get("Source") for entry in entries) else []
    return ["Number", *build, "At", "By", "Services", "Status", *source, "Note", "Changes"]


def _raw_entry(entry: Entry) -> dict[str, object]:
    return {"Number": entry["Number"], "At": entry["At"], "Services": entry["Services"]}


def _print_messages(entries: list[Entry]) -> None:
    lines = []
    for entry in entries:
        if message := entry.get("Message"):
            title = f"Revision {entry['Number']}" if entry["Number"] else f"Build {entry['Build']}"
            lines.append(f"{title} ({entry['Status']}): {message}")
    for line in dict.fromkeys(lines):
        echo(escape_control_chars(line), err=True)


def _print_log(client: DaemonClient, stack: str, number: int | None) -> None:
    state: BuildListJson = client.get(builds_api_path(stack))
    listed = state["Builds"]
    if not listed:
        raise CliError(f"stack {stack} has no builds: only `shoal stack follow` records them")
    if number is None:
        number = listed[-1]["Number"]
    build: BuildLogJson = client.get(f"{builds_api_path(stack)}/{number}")
    print(escape_controls_keep_newlines(build["Log"]), end="")


def require_revisions(stack: StackDetailJson) -> list[RevisionJson]:
    revisions = stack["Revisions"]
    if not revisions:
        raise CliError(f"stack {stack['Name']} has no revisions: `docker stack deploy` does not record them")
    return revisions
