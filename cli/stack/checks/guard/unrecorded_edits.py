"""Protects the uncommitted edits in a revision from before 0.5.0, which records only that its checkout had some."""

from __future__ import annotations

from collections.abc import Iterator

from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.settings import Setting
from cli.stack.checkout.value_files import CONTENT, ENV_FILE, ValueRead
from cli.stack.checks.finding import Severity
from cli.stack.checks.guard.cause import Cause, UnintendedChange
from cli.stack.checks.guard.last_deploy import LastDeploy
from common.compose.variables import digest_text, digest_value, variable_key
from common.composefile.env_files import read_env_files

_REMEDY = (
    "Run `shoal up` once in that checkout, which records its edits. Then repeat this command to see how to keep them."
)
_LOST_VALUE = Cause("Another checkout deployed uncommitted changes, and had other values for:", _REMEDY)
_POSSIBLE_EDIT = Cause(
    "Another checkout deployed uncommitted changes, which may include:", _REMEDY, severity=Severity.NOTE
)


def find_unrecorded_edits(checkout: Checkout, last: LastDeploy) -> Iterator[UnintendedChange]:
    """Only a variable that no commit has changed stops the deploy, because any other change can be a part of the release."""
    source = last.summary.get("Source")
    if last.sources or not last.is_other_directory or not source or not source["Uncommitted"]:
        return
    if checkout.project.is_followed and last.has_followed_commit:
        return

    explained = set()
    for read in checkout.reads.find_all():
        if read.is_overridden:
            explained.add(read.setting)
        elif _restores_committed_value(checkout, read, source["Commit"]) and not last.changes.keeps(read.setting):
            explained.add(read.setting)
            yield UnintendedChange(_LOST_VALUE, read.setting, read.name)

    for owner in last.changes.list_deployed_objects():
        for setting in last.changes.find_changed(Setting(owner)):
            if setting not in explained:
                yield UnintendedChange(_POSSIBLE_EDIT, setting)


def _restores_committed_value(checkout: Checkout, read: ValueRead, commit: str) -> bool:
    """Return whether the variable has the value that is written in the deployed commit, but was deployed with another."""
    supplier = read.supplier
    if supplier is None or read.kind == CONTENT:
        return False

    compose = checkout.project.compose
    if read.kind == ENV_FILE:
        key = variable_key(supplier.file.name, read.name)
        values_by_path = {file.path: values for file, values in read_env_files(read.setting.service, compose)}
        value = values_by_path[supplier.file.path].get(read.name) or ""
    else:
        key = read.name
        value = compose.env.get(read.name, "")

    deployed = compose.variables.stored.local_digests.get(key)
    if not deployed or digest_value(checkout.project.name, key, value) in deployed:
        return False
    return supplier.read_version(commit).get(read.name) == digest_text(value)
