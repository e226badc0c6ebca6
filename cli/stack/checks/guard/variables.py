"""Finds the variables that would lose the value of an env file or a shell, or their stored value."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.value_files import INTERPOLATION, ValueRead
from cli.stack.checks.guard.cause import Cause, UnintendedChange
from cli.stack.checks.guard.last_deploy import LastDeploy
from common.compose.variables import DOTENV, digest_value, variable_key
from common.composefile.env_files import find_env_files


def find_lost_interpolations(checkout: Checkout, last: LastDeploy) -> Iterator[UnintendedChange]:
    """Yield the settings that refer to a variable of an env file that is not read. An explicit --env-file is intended."""
    if checkout.project.options.env_files:
        return
    for read in checkout.reads.find_interpolations():
        if read.is_overridden or _has_deployed_value(checkout, read):
            continue
        for file in sorted(last.find_supplying_files(read) - {each.file.name for each in read.files}):
            if _loses_value(checkout, last, read, file):
                yield _describe_lost_variable(checkout, read, file)


def _has_deployed_value(checkout: Checkout, read: ValueRead) -> bool:
    compose = checkout.project.compose
    digest = digest_value(checkout.project.name, read.name, compose.env.get(read.name, ""))
    return [*compose.variables.stored.local_digests.get(read.name, ())] == [digest]


def _loses_value(checkout: Checkout, last: LastDeploy, read: ValueRead, file: str) -> bool:
    if not last.has_variable_names:
        is_deployed = bool(last.changes.find_deployed(read.setting))
        return not read.supplier and is_deployed and bool(last.changes.find_changed(read.setting))
    was_tracked = any(source.tracked for source in last.find_value_sources(read))
    if read.supplier and was_tracked and checkout.files.named(file).is_absent_from_commit:
        return False  # a commit has renamed the file
    return not last.changes.keeps(read.setting)


def find_lost_shell_values(checkout: Checkout, last: LastDeploy) -> Iterator[UnintendedChange]:
    """Yield the references without a default that the last deploy's shell supplied. They stop only a new follow's first commit."""
    project = checkout.project
    if not last.supplied_names:
        return
    for read in checkout.reads.find_required_interpolations():
        is_supplied = read.is_overridden or project.compose.variables.layers.source_of(read.name) == "--env-file"
        if is_supplied or not _came_from_shell(last, read) or _has_deployed_value(checkout, read):
            continue
        if not last.changes.keeps(read.setting):
            cause = Cause(
                "An earlier deploy took these variables from its shell, and this one drops their values:",
                f"Store them with `shoal env set -p {project.name} NAME` or `shoal env import`.",
                is_note=not (project.is_followed and last.is_new_follow),
            )
            yield UnintendedChange(cause, read.setting, read.name)


def _came_from_shell(last: LastDeploy, read: ValueRead) -> bool:
    if read.name not in last.supplied_names or last.find_value_sources(read):
        return False
    return last.find_supplying_files(read) <= {DOTENV}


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


def find_replaced_stored_values(checkout: Checkout, last: LastDeploy) -> Iterator[UnintendedChange]:
    """Yield the settings in which a committed value, such as a sample password in an --env-file, would replace the stored one."""
    stack = checkout.project.name
    compose = checkout.project.compose
    stored = compose.variables.stored
    for read in checkout.reads.find_interpolations():
        supplier = read.supplier
        if read.is_overridden or not supplier or not supplier.file.is_tracked or supplier.has_edit(read.name):
            continue
        file = supplier.file.name
        value = stored.values.get(variable_key(file, read.name), compose.variables.layers.stored.get(read.name))
        if value is None or value == compose.env.get(read.name, value) or _has_deployed_value(checkout, read):
            continue

        sources = last.find_value_sources(read)
        was_committed = any(source.tracked and read.name not in source.edits for source in sources)
        local_digests = stored.local_digests.get(read.name)
        was_local = local_digests and digest_value(stack, read.name, value) not in local_digests
        if not (was_committed or was_local or last.changes.keeps(read.setting)):
            cause = Cause(
                f"The committed {file} would replace the stored values of these variables:",
                f"Deploy without `--env-file {shlex.quote(file)}`, or remove them with `shoal env unset -p {stack} NAME`.",
            )
            yield UnintendedChange(cause, read.setting, read.name)
