"""Finds the variables that would lose their values because an env file is not read."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.value_files import INTERPOLATION, ValueRead
from cli.stack.checks.guard.cause import Cause, UnintendedChange
from cli.stack.checks.guard.last_deploy import LastDeploy
from common.compose.variables import DOTENV
from common.composefile.env_files import find_env_files


def find_lost_interpolations(checkout: Checkout, last: LastDeploy) -> Iterator[UnintendedChange]:
    """Yield the settings that refer to a variable of an env file that is not read. An explicit --env-file is intended."""
    if checkout.project.options.env_files:
        return
    for read in checkout.reads.find_interpolations():
        if read.is_overridden or last.has_value(read.name):
            continue
        for file in sorted(last.find_supplying_files(read) - {each.file.name for each in read.files}):
            if _loses_value(checkout, last, read, file):
                yield _describe_lost_variable(checkout, read, file)


def _loses_value(checkout: Checkout, last: LastDeploy, read: ValueRead, file: str) -> bool:
    if not last.has_variable_names:
        is_deployed = bool(last.changes.find_deployed(read.setting))
        return not read.supplier and is_deployed and bool(last.changes.find_changed(read.setting))
    was_tracked = any(source.tracked for source in last.find_value_sources(read))
    if read.supplier and was_tracked and checkout.files.named(file).is_absent_from_commit:
        return False  # a commit has renamed the file
    return not last.changes.keeps(read.setting)


def find_lost_environment(checkout: Checkout, last: LastDeploy) -> Iterator[UnintendedChange]:
    """Yield the variables that a service got from an `env_file` that is now missing."""
    compose = checkout.project.compose
    for service in compose["services"]:
        for file in find_env_files(service, compose):
            if file.is_imported or file.is_read or not last.may_have_read(file.name):
                continue
            names = last.list_environment(service)
            for read in checkout.reads.find_environment(service, names):
                # Version 0.3.0 imported all files into one list, so the stored value may be that of another file.
                is_ambiguous = file.name != DOTENV and last.is_in_several_files(read.name)
                is_supplied = read.name in file.stored and not is_ambiguous
                if is_supplied or read.name not in names or read.name.startswith("COMPOSE_"):
                    continue
                if last.find_supplying_files(read, [file.name]) and not last.changes.keeps(read.setting):
                    yield _describe_lost_variable(checkout, read, file.name)


def _describe_lost_variable(checkout: Checkout, read: ValueRead, file: str) -> UnintendedChange:
    quoted = shlex.quote(file)
    restore = f"Pass `--env-file {quoted}`" if read.kind == INTERPOLATION and file != DOTENV else "Restore the file"
    cause = Cause(
        f"Without {file}, these variables would lose their deployed values:",
        f"{restore}, or {_advise_storing(checkout, read, file)}.",
        affects_stack=True,
    )
    return UnintendedChange(cause, read.setting, read.name)


def _advise_storing(checkout: Checkout, read: ValueRead, file: str) -> str:
    """An import of a service's `env_file` would set no variables in the compose files."""
    project = checkout.project
    if read.kind == INTERPOLATION and file != DOTENV:
        env_files = (each for name in project.compose["services"] for each in find_env_files(name, project.compose))
        if any(each.name == file for each in env_files):
            return f"store each value with `shoal env set -p {project.name} {DOTENV}:NAME`"
    return f"store its variables with `shoal env import -p {project.name} {shlex.quote(file)}`"
