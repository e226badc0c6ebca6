"""Implements `shoal stack rollback` and `diff`."""

from __future__ import annotations

import difflib
from typing import TYPE_CHECKING, Any

import click
import yaml

from cli.api.errors import CliError
from cli.api.urls import stack_api_path, with_query
from cli.commands.stack.history import require_revisions
from cli.consent import require_consent, yes_option
from cli.escape import escape_control_chars
from cli.flags.command import ShoalCommand
from cli.names.arguments import name_argument, names_argument
from cli.session import CliSession
from cli.show.status_area import StatusLines
from cli.show.style import colorize, should_use_color
from cli.stack.arguments import stack_name_option
from cli.stack.checkout.user import deploying_user
from cli.stack.checkout.variables import fetch_stored_variables
from cli.stack.commit.plan import format_deploy_plan, print_plan_notes
from cli.stack.commit.plan_masking import mask_plan_values, show_values_option
from cli.stack.confirm.announce import announce_remote_target
from cli.stack.current import require_current_project
from cli.stack.options import project_options
from cli.stack.selection import select_stack
from cli.stack.watch.status import warn_about_unreachable_services
from cli.stack.watch.wait import wait_for_stack
from common.compose.labels import STACK_LABEL
from common.compose.spelling import with_current_names

if TYPE_CHECKING:
    from common.responses.plans import Plan
    from common.responses.stacks import RevisionJson, StackDetailJson

_DIFF_COLORS = {"+": "green", "-": "red", "@": "cyan"}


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
@yes_option
@name_argument("STACK", required=False, default=None)
@click.pass_obj
def rollback(
    session: CliSession,
    /,
    to: int | None,
    dry_run: bool,
    show_values: bool,
    detach: bool,
    yes: bool,
    name: str | None,
    **given: Any,
) -> None:
    """Without STACK, rolls back the project in the current directory.

    Also restores the revision's images, secrets and configs, but never the data in volumes. Stored variables and secret files
    that Git does not track keep their values, unless nothing else has changed. Without --to, the command stops rather than reset
    stored variables. The rollback is recorded as a new revision.
    """
    name = select_stack(session, name, given)
    if not name:
        raise click.UsageError("Missing argument 'STACK', and there is no compose file in this directory")
    announce_remote_target(session, "Stack", name)
    query = {"to": to, "by": deploying_user(), "dry-run": dry_run or None}
    stored = fetch_stored_variables(session.client, name).values
    if to is None and not dry_run:
        planned: Plan = session.client.post(with_query(stack_api_path(name, "rollback"), {**query, "dry-run": True}))
        require_consent(_describe_reset_variables(planned), yes=yes)
        query["plan"] = planned.get("ID")
    plan: Plan = session.client.post(with_query(stack_api_path(name, "rollback"), query))
    print_plan_notes(plan)
    print(*format_deploy_plan(plan if show_values else mask_plan_values(plan, stored.values())), sep="\n")
    if not dry_run and not detach:
        steps = [step for step in plan["Steps"] if step["Kind"] == "service" and step["Action"] != "remove"]
        wait_for_stack(session.client, plan, StatusLines(step.get("Key", "").partition(".")[2] for step in steps))
        warn_about_unreachable_services(session.client, name, [step["Name"] for step in steps])


def _describe_reset_variables(plan: Plan) -> list[str]:
    """The user may not know that the last revision rotated a password, and mean the release before it."""
    names = plan.get("RestoredVariables")
    if not names:
        return []

    stack = plan["Name"]
    target = plan.get("RestoredRevision", "REVISION")  # a manager of 0.8.0 does not report it
    return [
        f"The rollback would reset the stored values of {', '.join(names)} to earlier ones, which may have been revoked. "
        f"To do that, run `shoal rollback --to {target} {stack}`, which also replaces direct changes to services. "
        f"To roll back code instead, choose a revision with earlier code from `shoal stack history {stack}`."
    ]


@click.command(
    cls=ShoalCommand,
    usage="[STACK] REVISION [REVISION]",
    examples=["shoal stack diff shop 4 5", "shoal stack diff 4"],
)
@stack_name_option
@names_argument("STACK", required=False)
@click.pass_obj
def diff(session: CliSession, project: str | None, names: tuple[str, ...]) -> None:
    """If the second revision is omitted, compares with the current one."""
    name, old, new = _parse_diff_arguments(session, project, names)
    stack: StackDetailJson = session.client.get(stack_api_path(name))
    revisions = {revision["Number"]: revision for revision in require_revisions(stack)}
    new = max(revisions) if new is None else new
    for number in (old, new):
        if number not in revisions:
            raise CliError(f"stack {name} has no revision {number} (available: {', '.join(map(str, revisions))})")
    before, after = (_revision_lines(revisions[number]) for number in (old, new))
    for line in difflib.unified_diff(before, after, f"revision {old}", f"revision {new}", lineterm=""):
        color = _DIFF_COLORS.get(line[:1], "") if should_use_color() else ""
        print(colorize(escape_control_chars(line), color))


def _parse_diff_arguments(
    session: CliSession, project: str | None, words: tuple[str, ...]
) -> tuple[str, int, int | None]:
    """Return the stack and the two revisions. Raises UsageError."""
    if project:
        words = (project, *words)
    elif _omits_stack(session, words):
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


def _revision_lines(revision: RevisionJson) -> list[str]:
    """Render a revision as YAML lines, with image digests and a content fingerprint for each secret and config."""
    project = {
        section: {**entries} for section, entries in with_current_names(revision.get("Project", {})).items() if entries
    }
    for key, image in (revision.get("Images") or {}).items():
        if digest := image.get("Digest"):
            service = project["services"][key]
            project["services"][key] = {**service, "image": f"{service['image']}@{digest}"}
    for path, digest in (revision.get("Contents") or {}).items():
        section, _, key = path.partition(".")
        project[section][key] = {**project[section][key], "content": f"<{digest[:12]}>"}
    for path, digests in revision.get("ServiceContents", {}).items():
        section, _, key = path.partition(".")
        own = {f"content for {service}": f"<{digest[:12] or 'external'}>" for service, digest in digests.items()}
        project[section][key] = {**project[section][key], **own}
    return str(yaml.safe_dump(project, allow_unicode=True)).splitlines()
