"""Implements `shoal env`, which manages the variables that the cluster stores for a stack."""

from __future__ import annotations

import getpass
import sys
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

import click

from cli.api.errors import CliError
from cli.api.urls import STACKS_PATH, stack_api_path, with_query
from cli.compose.diagnostics import reporting_compose_errors
from cli.compose.env_import import read_import_update
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option
from cli.session import CliSession
from cli.show.listing import ColumnsOf, print_list
from cli.show.status_area import StatusLines
from cli.show.units import format_timestamp_age
from cli.stack.checkout.user import deploying_user
from cli.stack.checkout.variables import require_stored_variables, stored_values_path
from cli.stack.commit.plan import format_deploy_plan, print_plan_notes
from cli.stack.commit.plan_masking import mask_plan_values, show_values_option
from cli.stack.confirm.announce import announce_remote_target, announce_target
from cli.stack.import_target import find_import_target
from cli.stack.selection import select_stack
from cli.stack.watch.status import warn_about_unreachable_services
from cli.stack.watch.wait import wait_for_stack
from common.compose.labels import STACK_LABEL
from common.compose.variables import (
    StoredVariables,
    check_variable,
    find_variable_keys,
    plain_key,
    split_variable_key,
    variable_key,
    with_plain_keys,
)
from common.composefile.reader import ProjectFileReader
from common.masking import MASK
from common.text.suggest import did_you_mean

if TYPE_CHECKING:
    from common.responses.plans import Plan
    from common.responses.stacks import StackJson
    from common.responses.variables import StoredVariablesJson, VariableJson


def _variable_columns(values: Mapping[str, str]) -> ColumnsOf[VariableJson]:
    def format_value(variable: VariableJson) -> str:
        return values.get(plain_key(variable_key(variable["File"], variable["Name"])), MASK)

    return {
        "Name": ("NAME", lambda variable: variable["Name"]),
        "Value": ("VALUE", format_value),
        "At": ("CHANGED", lambda variable: format_timestamp_age(variable["At"])),
        "By": ("BY", lambda variable: variable["By"]),
        "File": ("FILE", lambda variable: variable["File"]),
    }


_apply_option = click.option(
    "--apply", "applies", is_flag=True, help="Also update the running services, and wait for them"
)
_stack_option = click.option(
    "-p", "--project-name", "stack", metavar="NAME", help="Stack name (default: the project in this directory)"
)


@click.command(cls=ShoalCommand, examples=["shoal env ls", "shoal env ls -p shop --show-values"])
@_stack_option
@list_format_option
@click.option("-q", "--quiet", is_flag=True, help="Only print the names")
@click.option("--show-values", is_flag=True, help="Show the values instead of masking them")
@click.pass_obj
def ls(session: CliSession, stack: str | None, form: str, quiet: bool, show_values: bool) -> None:
    stack = _require_stack(session, stack)
    variables: list[VariableJson] = session.client.get(stack_api_path(stack, "variables"))
    values = require_stored_variables(session.client, stack).values if show_values else {}
    columns = {**_variable_columns(with_plain_keys(values))}
    if any("InheritedFrom" in variable for variable in variables):
        columns["InheritedFrom"] = ("INHERITED FROM", lambda variable: variable.get("InheritedFrom", ""))
    print_list(
        variables,
        columns,
        [*columns],
        form=form,
        quiet="Name" if quiet else "",
        trunc=False,
        raw=lambda variable: {"At": variable["At"]},
    )
    unapplied = [variable["Name"] for variable in variables if variable["Unapplied"]]
    if unapplied and not (form or quiet):
        echo(f"Not applied yet: {', '.join(unapplied)}", err=True)


@click.command(
    cls=ShoalCommand,
    usage="NAME[=VALUE]...",
    examples=["shoal env set LOG_LEVEL=debug --apply", "openssl rand -hex 32 | shoal env set -p shop SECRET_KEY"],
)
@_stack_option
@_apply_option
@click.argument("settings", nargs=-1, required=True, metavar="NAME[=VALUE]")
@click.pass_obj
def set_variables(session: CliSession, stack: str | None, applies: bool, settings: tuple[str, ...]) -> None:
    """A single NAME takes its value from a prompt or from standard input, which keeps it out of the shell's history.

    Write FILE:NAME for a variable of one imported env file.
    """
    stack = _require_stack(session, stack)
    _update(session, stack, {"Set": _parse_settings(settings)}, applies=applies)


@click.command(cls=ShoalCommand, usage="NAME...", examples=["shoal env unset LOG_LEVEL"])
@_stack_option
@_apply_option
@click.argument("names", nargs=-1, required=True, metavar="NAME")
@click.pass_obj
def unset(session: CliSession, stack: str | None, applies: bool, names: tuple[str, ...]) -> None:
    _update(session, _require_stack(session, stack), {"Unset": [*names]}, applies=applies)


@click.command(
    cls=ShoalCommand,
    usage="FILE",
    examples=["shoal env import --as .env production.env", "sops decrypt secrets.env | shoal env import -"],
)
@_stack_option
@_apply_option
@click.option(
    "--as",
    "named",
    default="",
    metavar="PATH",
    help="The project's env file that FILE stands in for (default: the one of the same name)",
)
@click.argument("file")
@click.pass_obj
def import_file(session: CliSession, stack: str | None, applies: bool, named: str, file: str) -> None:
    """Deploys then use the stored file instead of the checkout's. Stored variables that are not in FILE are kept."""
    stack = _require_stack(session, stack)
    announce_remote_target(session, "Stack", stack)
    stored = require_stored_variables(session.client, stack)
    target = find_import_target(session.client, stack, stored, file, named)
    update = read_import_update(file, target, stored, is_named=bool(named))
    _update(session, stack, update, applies=applies)


@click.command(cls=ShoalCommand, examples=["shoal env apply --dry-run", "shoal env apply -p shop"])
@_stack_option
@click.option("--dry-run", is_flag=True, help="Only show what would change")
@show_values_option
@click.option("-d", "--detach", is_flag=True, help="Do not wait for the services to converge")
@click.pass_obj
def apply(session: CliSession, stack: str | None, dry_run: bool, show_values: bool, detach: bool) -> None:
    """Creates a revision with the same images and files, and needs no checkout. `shoal rollback --yes` undoes it."""
    plan = _send_apply(session, _require_stack(session, stack), {}, dry_run=dry_run, show_values=show_values)
    if not dry_run and not detach:
        _wait_until_applied(session, plan)


def _require_stack(session: CliSession, name: str | None) -> str:
    stack = select_stack(session, name, {})
    if not stack:
        raise click.UsageError("there is no compose file in this directory: name the stack with -p")
    return stack


@reporting_compose_errors()
def _parse_settings(settings: Sequence[str]) -> dict[str, str]:
    values = {}
    for position, setting in enumerate(settings, 1):
        name, equals, value = setting.partition("=")
        if not equals and len(settings) > 1:  # it is not quoted in the message, because it may be a password
            raise CliError(f"argument {position} has no =: write NAME=VALUE, and quote a value that has spaces")
        values[name] = value if equals else _read_value(name)
        check_variable(split_variable_key(name)[1], values[name])
    return values


def _read_value(name: str) -> str:
    value = getpass.getpass(f"Value of {name}: ") if sys.stdin.isatty() else _read_piped_value()
    if not value:  # the command that should have printed it has probably failed
        raise CliError(f"no value was entered for {name}: to store an empty one, pass {name}=")
    return value


def _read_piped_value() -> str:
    """Drop the newline after a single line. A value of several lines, such as an SSH key, needs its last one."""
    text = ProjectFileReader().read_text("-")
    return text.removesuffix("\n") if text.count("\n") == 1 else text


def _update(session: CliSession, stack: str, update: Mapping[str, Any], *, applies: bool) -> None:
    announce_remote_target(session, "Stack", stack)
    verb = "Set" if "Set" in update else "Unset"
    names = [*update[verb]]
    if "File" in update:
        keys = {plain_key(variable_key(update["File"], name)) for name in names}
    else:
        stored = require_stored_variables(session.client, stack)
        with reporting_compose_errors():
            names = [key for _, key in find_variable_keys(stored.values, names, stored.empty_files)]
        keys = {*map(plain_key, names)}
        _report_references(stored, keys, is_removal=verb == "Unset")
    if applies:
        _wait_until_applied(session, _send_apply(session, stack, update))
        return

    session.client.post(stack_api_path(stack, "variables"), {**update, "By": deploying_user()})
    echo(f"{verb} {', '.join(names) or 'an empty env file'} for stack {stack} on context {session.context_name}")
    _report_effect(session, stack, keys)


def _report_references(stored: StoredVariables, keys: set[str], *, is_removal: bool) -> None:
    for key, referenced in stored.references.items():
        changed = ", ".join(sorted(keys.intersection(referenced)))
        if changed and key not in keys:
            effect = "keeps its value" if is_removal else "changes too"
            echo(f"{key} refers to {changed}, and {effect}", err=True)
        elif key in keys and not is_removal and split_variable_key(key)[1] not in keys.intersection(referenced):
            echo(f"{key} gets a literal value, and stops following {', '.join(sorted(referenced))}", err=True)


def _report_effect(session: CliSession, stack: str, keys: set[str]) -> None:
    stored: StoredVariablesJson = session.client.get(f"{stored_values_path(stack)}&unused=1")
    unused = StoredVariables.from_json(stored).unused
    unused = unused._replace(keys=[key for key in unused.keys if plain_key(key) in keys])
    for note in unused.describe():
        echo(f"WARNING: {note}", err=True)
    if stored["IsPreviewGroup"]:
        echo(
            f"Each preview gets the change with its next deploy, or with `shoal env apply -p {stack}-NUMBER`.", err=True
        )
    elif len(unused.keys) < len(keys):
        echo(_describe_effect(session, stack, is_preview=bool(stored["PreviewGroup"])), err=True)


def _describe_effect(session: CliSession, stack: str, *, is_preview: bool) -> str:
    """Variables can precede the first deploy, so an unknown stack is not an error."""
    stacks: list[StackJson] = session.client.get(STACKS_PATH)
    deployed = [each["Name"] for each in stacks]
    if stack in deployed:
        return "The change takes effect with the next deploy, or with `shoal env apply`."
    if not is_preview and (suggestion := did_you_mean(stack, deployed)):
        return f"WARNING: stack {stack} is not deployed{suggestion}"
    return f"Stack {stack} is not deployed yet. The change takes effect with its first deploy."


def _send_apply(
    session: CliSession, stack: str, update: Mapping[str, Any], *, dry_run: bool = False, show_values: bool = False
) -> Plan:
    announce_target(session, stack, None)
    values = [*require_stored_variables(session.client, stack).private_values, *update.get("Set", {}).values()]
    path = with_query(stack_api_path(stack, "variables/apply"), {"dry-run": dry_run or None})
    plan: Plan = session.client.post(path, {**update, "By": deploying_user()})
    print_plan_notes(plan)
    print(*format_deploy_plan(plan if show_values else mask_plan_values(plan, values)), sep="\n")
    return plan


def _wait_until_applied(session: CliSession, plan: Plan) -> None:
    services = session.client.get("/services", filters={"label": [f"{STACK_LABEL}={plan['Name']}"]})
    stopped = {service["Spec"]["Name"] for service in services if service.get("Stopped")}
    steps = [step for step in plan["Steps"] if step["Kind"] == "service" and step["Name"] not in stopped]
    if not steps:
        return
    try:
        wait_for_stack(
            session.client,
            {**plan, "Steps": steps},
            StatusLines(step.get("Key", "").partition(".")[2] for step in steps),
        )
    except CliError as error:
        advice = f"The new values are still stored: correct them, or run `shoal rollback --yes {plan['Name']}`."
        raise CliError(f"{error}\n{advice}", error.exit_code) from None
    warn_about_unreachable_services(session.client, plan["Name"], [step["Name"] for step in steps])
