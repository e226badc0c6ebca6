"""Implements `shoal stack history`, `rollback` and `diff`."""

from __future__ import annotations

import difflib
from typing import Any

import click
import yaml

from cli.api.errors import CliError
from cli.api.urls import with_query
from cli.commands.stack.up import wait_for_stack
from cli.escape import echo, escape_control_chars, escape_controls_keep_newlines
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option, no_trunc_option
from cli.names.arguments import name_argument, names_argument
from cli.session import CliSession
from cli.show.listing import Columns, print_list
from cli.show.prompt import confirm, is_interactive
from cli.show.revision_source import abbreviate_source
from cli.show.status_area import StatusLines
from cli.show.style import colorize, should_use_color
from cli.show.units import format_timestamp_age
from cli.stack.current import require_current_project
from cli.stack.options import project_options
from cli.stack.plan import Plan, format_deploy_plan, print_plan_notes
from cli.stack.plan_masking import mask_plan_values, show_values_option
from cli.stack.request import deploying_user, stack_api_path
from cli.stack.selection import select_stack
from cli.stack.variables import fetch_stored_variables
from common.compose.names import STACK_LABEL
from common.compose.spelling import with_current_key_names

Revision = dict[str, Any]
_COLUMNS: Columns = {
    "Number": ("REVISION", lambda r: str(r["Number"])),
    "At": ("DEPLOYED", lambda r: format_timestamp_age(r["At"])),
    "By": ("BY", lambda r: r.get("By", "")),
    "Services": ("SERVICES", lambda r: str(len(r["Project"]["services"]))),
    "Note": ("NOTE", lambda r: r.get("Note", "")),
    "Commit": ("COMMIT", abbreviate_source),
    "Subject": ("SUBJECT", lambda r: r.get("Source", {}).get("Subject", "")),
    "Status": ("STATUS", lambda r: r.get("Status") or "unknown"),
    "Changes": ("CHANGES", lambda r: "; ".join(r.get("Changes") or ())),
    "Message": ("MESSAGE", lambda r: r.get("Message", "")),
}
_DEFAULT_COLUMNS = ["Number", "At", "By", "Services", "Status", "Note", "Changes"]
_COLUMNS_WITH_SOURCE = ["Number", "At", "By", "Services", "Status", "Commit", "Subject", "Note", "Changes"]
_DIFF_COLORS = {"+": "green", "-": "red", "@": "cyan"}


@click.command(cls=ShoalCommand, usage="[STACK]", examples=["shoal stack history shop"])
@list_format_option
@no_trunc_option
@name_argument("STACK", required=False, default=None)
@click.pass_obj
def history(session: CliSession, form: str, no_trunc: bool, name: str | None) -> None:
    """Shows the last 10 revisions, newest first, with their status, their commit and what they changed.

    For a stack that follows a git repository, also shows why a commit failed to deploy.
    """
    stack = session.client.get(stack_api_path(require_current_project(session, "STACK") if name is None else name))
    revisions = stack["Revisions"] if "Follow" in stack else _require_revisions(stack)
    print_list(
        [*reversed(revisions)],
        _COLUMNS,
        _COLUMNS_WITH_SOURCE if any("Source" in revision for revision in revisions) else _DEFAULT_COLUMNS,
        form=form,
        trunc=not no_trunc,
        minor=("Services", "By", "Note", "Subject"),
        raw=_raw_revision,
    )
    for revision in reversed(revisions):
        if not form and (message := revision.get("Message")):
            line = f"Revision {revision['Number']} ({revision['Status']}): {message}"
            echo(escape_control_chars(line), err=True)
    if follow := stack.get("Follow"):
        is_named = follow.get("ExplicitPath") or "Path" in follow  # the default is omitted
        project = follow.get("Path", "compose.yaml") if is_named else "the project"
        echo(escape_control_chars(f"Following {project} in {follow['URL']}"), err=True)
    if error := stack.get("Trouble"):
        echo(escape_controls_keep_newlines(f"Deployment failed: {error}"), err=True)


@click.command(
    cls=ShoalCommand,
    usage="[STACK]",
    examples=["shoal rollback", "shoal rollback shop", "shoal stack rollback --to 4 --dry-run shop"],
)
@project_options
@click.option(
    "--to", type=int, metavar="REVISION", help="Revision to roll back to (default: the last one that succeeded)"
)
@click.option("--dry-run", is_flag=True, help="Only show what would change")
@show_values_option
@click.option("-d", "--detach", is_flag=True, help="Do not wait for the services to converge")
@name_argument("STACK", required=False, default=None)
@click.pass_obj
def rollback(
    session: CliSession,
    /,
    to: int | None,
    dry_run: bool,
    show_values: bool,
    detach: bool,
    name: str | None,
    **given: Any,
) -> None:
    """Without STACK, rolls back the project in the current directory.

    Also restores the revision's images, secrets and configs, but never the data in volumes. Stored variables keep their values, unless
    nothing else has changed. The rollback is recorded as a new revision.
    """
    name = select_stack(session, name, given)
    if not name:
        raise click.UsageError("Missing argument 'STACK', and there is no compose file in this directory")
    query = {"to": to, "by": deploying_user(), "dry-run": dry_run or None}
    stored = fetch_stored_variables(session.client, name).values
    if stored and to is None and not dry_run and is_interactive():
        _confirm_restored_variables(session, name)
    plan: Plan = session.client.post(with_query(stack_api_path(name, "rollback"), query))
    print_plan_notes(plan)
    print(*format_deploy_plan(plan if show_values else mask_plan_values(plan, stored.values())), sep="\n")
    if not dry_run and not detach:
        steps = [step for step in plan["Steps"] if step["Kind"] == "service" and step["Action"] != "remove"]
        wait_for_stack(session.client, plan, StatusLines(step["Key"].partition(".")[2] for step in steps))


def _confirm_restored_variables(session: CliSession, stack: str) -> None:
    """The user may not know that the last revision rotated a password, and mean the release before it."""
    preview = session.client.post(with_query(stack_api_path(stack, "rollback"), {"dry-run": True}))
    if names := preview.get("RestoredVariables"):
        warning = f"This restores the earlier values of {', '.join(names)}. To roll back code instead, pass --to."
        confirm(False, escape_control_chars(warning), "Nothing was changed.")


@click.command(
    cls=ShoalCommand,
    usage="[STACK] REVISION [REVISION]",
    examples=["shoal stack diff shop 4 5", "shoal stack diff 4"],
)
@names_argument("STACK", required=False)
@click.pass_obj
def diff(session: CliSession, names: tuple[str, ...]) -> None:
    """If the second revision is omitted, compares with the current one."""
    name, old, new = _parse_diff_arguments(session, names)
    revisions = {
        revision["Number"]: revision for revision in _require_revisions(session.client.get(stack_api_path(name)))
    }
    new = max(revisions) if new is None else new
    for number in (old, new):
        if number not in revisions:
            raise CliError(f"stack {name} has no revision {number} (available: {', '.join(map(str, revisions))})")
    before, after = (_revision_lines(revisions[number]) for number in (old, new))
    for line in difflib.unified_diff(before, after, f"revision {old}", f"revision {new}", lineterm=""):
        color = _DIFF_COLORS.get(line[:1], "") if should_use_color() else ""
        print(colorize(escape_control_chars(line), color))


def _parse_diff_arguments(session: CliSession, words: tuple[str, ...]) -> tuple[str, int, int | None]:
    """Return the stack and the two revisions. Raises UsageError."""
    if _omits_stack(session, words):
        words = (require_current_project(session, "STACK"), *words)
    if len(words) not in (2, 3) or not all(word.isdecimal() for word in words[1:]):
        raise click.UsageError("expected one or two revision numbers, as listed by `shoal stack history`")
    new = int(words[2]) if len(words) == 3 else None
    return words[0], int(words[1]), new


def _omits_stack(session: CliSession, words: tuple[str, ...]) -> bool:
    if len(words) not in (1, 2) or not words[0].isdecimal():
        return False
    if len(words) == 1:
        return True
    # A stack's name can be a number too.
    return not session.client.get("/services", filters={"label": [f"{STACK_LABEL}={words[0]}"]})


def _require_revisions(stack: dict[str, Any]) -> list[Revision]:
    revisions: list[Revision] = stack["Revisions"]
    if not revisions:
        raise CliError(f"stack {stack['Name']} has no revisions: `docker stack deploy` does not record them")
    return revisions


def _revision_lines(revision: Revision) -> list[str]:
    """Render a revision as YAML lines, with image digests and a content fingerprint for each secret and config."""
    project = {
        section: {**entries} for section, entries in with_current_key_names(revision["Project"]).items() if entries
    }
    for key, image in (revision.get("Images") or {}).items():
        service = project["services"][key]
        project["services"][key] = {**service, "image": f"{service['image']}@{image['Digest']}"}
    for path, digest in (revision.get("Contents") or {}).items():
        section, _, key = path.partition(".")
        project[section][key] = {**project[section][key], "content": f"<{digest[:12]}>"}
    return str(yaml.safe_dump(project, allow_unicode=True)).splitlines()


def _raw_revision(revision: Revision) -> dict[str, object]:
    return {"Number": revision["Number"], "At": revision["At"], "Services": len(revision["Project"]["services"])}
