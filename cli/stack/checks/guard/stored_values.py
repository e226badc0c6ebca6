"""Finds the variables whose stored values a shell or an --env-file would replace."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.settings import Setting
from cli.stack.checkout.value_files import ValueRead
from cli.stack.checks.guard.cause import Cause, UnintendedChange
from cli.stack.checks.guard.last_deploy import LastDeploy
from common.compose.variables import PROJECT_TEMPLATE, digest_value, variable_key


def find_overridden_stored_values(checkout: Checkout, last: LastDeploy) -> Iterator[UnintendedChange]:
    """Yield the settings in which a value from the shell or from an uncommitted file would replace the stored one."""
    project = checkout.project
    env = project.compose.env
    stored = project.compose.variables.layers.stored
    names = {name for name, value in stored.items() if env.get(name, value) != value and not last.had_value(name)}
    if not names:
        return

    for read, _ in checkout.reads.find_inputs():
        if read.name in names and not _is_committed(checkout, read) and not last.changes.keeps(read.setting):
            yield UnintendedChange(_describe_override(checkout, read.name), read.setting, read.name)

    for name, flags in (("COMPOSE_FILE", project.options.files), ("COMPOSE_PROFILES", project.options.profiles)):
        if name in names and not flags and project.compose.variables.layers.source_of(name) == "shell":
            yield UnintendedChange(_describe_override(checkout, name), Setting(PROJECT_TEMPLATE, name), name)


def _is_committed(checkout: Checkout, read: ValueRead) -> bool:
    if checkout.project.compose.variables.layers.source_of(read.name) == "shell":
        return False
    supplier = read.supplier
    return supplier is not None and supplier.file.is_tracked and not supplier.has_edit(read.name)


def _describe_override(checkout: Checkout, name: str) -> Cause:
    if checkout.project.compose.variables.layers.source_of(name) == "shell":
        source = "This shell"
        removal = "Unset them in the shell"
    else:
        source = "The --env-file"
        removal = "Remove them from the file"
    return Cause(
        f"{source} would replace the stored values of these variables:",
        f"{removal}, or stop storing them with `shoal env unset -p {checkout.project.name} NAME`.",
    )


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
        if value is None or value == compose.env.get(read.name, value) or last.has_value(read.name):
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
