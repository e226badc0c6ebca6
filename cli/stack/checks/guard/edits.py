"""Finds the settings that would change because they came from an uncommitted edit in another checkout.

A checkout with its own edit of the same setting replaces it on purpose, as does a CI job that writes a new tag for every deploy.
So does a later commit that changes the setting, unless it could replace a secret with a sample.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence

from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.repository import lacks_commit
from cli.stack.checkout.settings import Setting
from cli.stack.checkout.sources import COMPOSE, INCLUDED, Source
from cli.stack.checkout.value_files import CONTENT, ENV_FILE, ValueRead
from cli.stack.checks.finding import Severity
from cli.stack.checks.guard.cause import Cause, UnintendedChange
from cli.stack.checks.guard.last_deploy import LastDeploy
from cli.stack.checks.guard.other_files import has_explicit_files
from common.compose.variables import DOTENV, PROJECT_TEMPLATE, is_project_key, split_variable_key

_SECRET_HOLDERS = ("environment", "env_file", "secrets", "configs")  # sections, and keys of a service


def find_lost_edits(checkout: Checkout, last: LastDeploy) -> Iterator[UnintendedChange]:
    foreign = [
        (owner, source)
        for owner, sources in last.sources.items()
        for source in sources
        if source.edits and not checkout.identity.matches(source.checkout)
    ]
    if not foreign:
        return
    if checkout.project.is_followed and last.has_followed_commit:
        return  # the manual deploy has announced that the next commit replaces it

    comparison = _ComposeEdits(checkout)
    for owner, source in foreign:
        if source.kind in (COMPOSE, INCLUDED):
            severity = Severity.NOTE if _may_be_generated(checkout, source) else Severity.STOP
            cause = _describe_edit(source.file)._replace(severity=severity)
            for setting in comparison.find_lost(owner, source):
                if not last.changes.keeps(setting):
                    yield UnintendedChange(cause, setting)

    names = [name for _, source in foreign if source.kind == ENV_FILE for name in source.edits]
    yield from _find_edited_values(checkout, last, names)


def _find_edited_values(checkout: Checkout, last: LastDeploy, names: Sequence[str]) -> Iterator[UnintendedChange]:
    causes: dict[str, Cause] = {}  # by file, so that one message lists all of its variables
    for read in checkout.reads.find_all(names):
        for source in last.find_value_sources(read):
            if not _loses_edited_value(checkout, read, source) or last.changes.keeps(read.setting):
                continue
            if read.kind == CONTENT:
                yield UnintendedChange(_describe_edit(source.file), read.setting)
            else:
                cause = _describe_edit(source.file)._replace(remedy=_advise_storing(checkout, source, read.name))
                yield UnintendedChange(causes.setdefault(source.file, cause), read.setting, read.name)


def _may_be_generated(checkout: Checkout, source: Source) -> bool:
    """Return whether both checkouts have their own untracked version of the file, as when a script writes it for every deploy."""
    file = checkout.files.named(source.file)
    return not source.tracked and file.exists and not file.is_tracked


class _ComposeEdits:
    def __init__(self, checkout: Checkout) -> None:
        self._checkout = checkout
        self._settings = checkout.settings
        self._files = {file.name: file for file in (*checkout.compose_files, *checkout.included_files)}
        self._own_edits = {setting for file in self._files.values() for setting in self._settings.find_edits(file)}
        self._histories: dict[str, list[dict[Setting, str]]] = {}

    def find_lost(self, owner: str, source: Source) -> Iterator[Setting]:
        file = self._files.get(source.file)
        if file is None and has_explicit_files(self._checkout):
            return
        is_removed = owner != PROJECT_TEMPLATE and Setting(owner) not in self._settings.current
        if is_removed and "" not in source.edits:
            return

        has_git = any(each.is_tracked or each.commit for each in self._files.values())
        for key, committed in source.edits.items():
            setting = Setting(owner, key)
            digest = self._settings.current.get(setting, "")
            if digest == source.digests.get(key) or setting in self._own_edits:
                continue
            if digest != committed and not (digest and has_git):
                continue  # a commit has removed the setting, or a directory without Git has its own value
            if digest != committed and not _can_hold_secret(setting) and self._is_later_than(source.commit):
                continue  # a commit has its own value
            if not self._was_committed(setting, source):
                yield setting

    def _is_later_than(self, commit: str) -> bool:
        head = self._checkout.commit
        return head != commit and not lacks_commit(self._checkout.project, head, commit)

    def _was_committed(self, setting: Setting, source: Source) -> bool:
        if source.commit not in self._histories:
            self._histories[source.commit] = [
                self._settings.with_version(file, content)
                for file in self._files.values()
                for content in file.read_versions_since(source.commit)
            ]
        versions = filter(None, self._histories[source.commit])
        return any(version.get(setting, "") == source.digests.get(setting.key) for version in versions)


def _can_hold_secret(setting: Setting) -> bool:
    section, _, _ = setting.owner.partition(".")
    key, _, _ = setting.key.partition(".")
    return section in _SECRET_HOLDERS or key in _SECRET_HOLDERS


def _loses_edited_value(checkout: Checkout, read: ValueRead, source: Source) -> bool:
    if read.is_overridden or read.name not in source.edits or checkout.identity.matches(source.checkout):
        return False
    same_file = next((each for each in read.files if each.file.name == source.file), None)
    is_renamed = source.tracked and checkout.files.named(source.file).is_absent_from_commit
    supplier = read.supplier or same_file
    if supplier is None or not (same_file or is_renamed):
        return False  # the file is not read, which variables.py checks
    if _may_be_generated(checkout, source):
        return False  # lost_values.py and local_secrets.py check it

    digest = supplier.current.get(read.name, "")
    deployed = source.digests[read.name]
    if digest == deployed:
        return False
    if not supplier.file.is_tracked:
        return digest == source.edits[read.name]
    if supplier.has_edit(read.name):
        return False
    return all(version.get(read.name, "") != deployed for version in supplier.read_history(source.commit))


def _describe_edit(file: str) -> Cause:
    remedy = "Commit the edit there and pull it with its history, or repeat it here."
    return Cause(f"Another checkout deployed an uncommitted edit of {file}, which this would undo:", remedy)


def _advise_storing(checkout: Checkout, source: Source, name: str) -> str:
    """An import would hide the later commits of a tracked file. Only `.env` can have single values overridden instead."""
    stack = checkout.project.name
    alternative = "or repeat the edit here"
    if source.tracked and checkout.project.compose.variables.layers.source_of(name) == "--env-file":
        # The option would put the committed value above the stored one.
        alternative = f"and deploy without `--env-file {shlex.quote(source.file)}`. Alternatively, repeat the edit here"

    if source.tracked and source.file == DOTENV:
        stored = checkout.project.compose.variables.stored.values
        is_in_other_file = any(split_variable_key(key)[1] == name for key in stored if not is_project_key(key))
        key = f"{DOTENV}:{name}" if is_in_other_file else name
        return f"Store each deployed value, as with `shoal env set -p {stack} {key}`, {alternative}."

    command = f"shoal env import -p {stack} {shlex.quote(source.file)}"
    effect = " Deploys ignore the commits of an imported file." if source.tracked else ""
    return f"Run `{command}` there, {alternative}.{effect}"
