"""Finds the settings that would change because a deploy reads other compose files than the last one."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence

from cli.compose.find import BASE_FILE_NAMES, OVERRIDE_FILE_NAMES
from cli.stack.guard.cause import Cause, UnintendedChange
from cli.stack.guard.files import VersionedFile
from cli.stack.guard.last_deploy import LastDeploy
from cli.stack.guard.settings import Setting
from cli.stack.guard.sources import BY_COMMIT, BY_USER, CheckoutSources, Source
from common.compose.variables import DOTENV, PROJECT_TEMPLATE


def has_explicit_files(checkout: CheckoutSources) -> bool:
    """Return whether -f, or COMPOSE_FILE in the shell or the cluster, chose the compose files."""
    return checkout.project.files_source not in ("", DOTENV, "--path")


def find_unread_file_changes(checkout: CheckoutSources, last: LastDeploy) -> Iterator[UnintendedChange]:
    if has_explicit_files(checkout):
        return
    read = {file.name for file in (*checkout.compose_files, *checkout.included_files)}
    for owner, sources in last.find_compose_sources():
        for source in sources:
            if source.file not in read and not _is_withdrawn(checkout, last, source):
                cause = _describe_unread_file(checkout, last, source)
                for setting in _find_lost_settings(checkout, last, owner, source):
                    yield UnintendedChange(cause, setting)


def find_added_file_changes(checkout: CheckoutSources, last: LastDeploy) -> Iterator[UnintendedChange]:
    if has_explicit_files(checkout) or not last.compose_files:
        return
    for file in _find_added_files(checkout, last):
        base, *_ = dict(last.find_compose_sources())[PROJECT_TEMPLATE]
        reason = f"The last deploy did not apply {file.name}, which would change:"
        cause = Cause(reason, _advise_files(checkout, last.compose_files), affects_stack=True)
        for setting in _find_overridden_settings(checkout, last, file, base):
            yield UnintendedChange(cause, setting)


def _is_withdrawn(checkout: CheckoutSources, last: LastDeploy, source: Source) -> bool:
    """Return whether the file was removed or renamed on purpose: in the checkout that deployed it, or by a commit."""
    file = checkout.files.named(source.file)
    has_path = checkout.project.files_source == "--path"
    if source.checkout == checkout.id and not source.chosen_by and not has_path:
        return True
    if not file.exists and {source.file, checkout.compose_files[0].name} <= {*BASE_FILE_NAMES}:
        return True
    if not source.tracked:
        return False

    if BY_USER not in (source.chosen_by, checkout.chosen_by):
        is_deselected = BY_COMMIT in (source.chosen_by, checkout.chosen_by) and file.exists
        return is_deselected or file.is_absent_from_commit
    has_successor = bool(checkout.chosen_by) and len(checkout.compose_files) >= len(last.compose_files)
    return file.is_absent_from_commit and (has_successor or not source.chosen_by)


def _find_lost_settings(checkout: CheckoutSources, last: LastDeploy, owner: str, source: Source) -> Iterator[Setting]:
    for key, digest in source.digests.items():
        setting = Setting(owner, key)
        if not key:
            yield from last.changes.find_changed(setting)
        elif checkout.settings.current.get(setting, "") != digest and not last.changes.keeps(setting):
            yield setting


def _find_added_files(checkout: CheckoutSources, last: LastDeploy) -> Iterator[VersionedFile]:
    """Yield the override files that are new, or that now follow a file which used to override them."""
    position = 0
    for file in checkout.compose_files:
        if file.name in last.compose_files[position:]:
            position = last.compose_files.index(file.name, position)
        elif file is not checkout.compose_files[0]:
            yield file


def _find_overridden_settings(
    checkout: CheckoutSources, last: LastDeploy, file: VersionedFile, base: Source
) -> list[Setting]:
    """`base` is the last deploy's first file. A file that COMPOSE_FILE lists is allowed to add settings."""
    is_own_edit = base.checkout == checkout.id and not base.chosen_by and (checkout.chosen_by or not file.is_tracked)
    is_renamed = file.is_tracked and any(
        checkout.files.named(name).is_absent_from_commit for name in last.compose_files[1:]
    )
    is_committed_choice = checkout.chosen_by == BY_COMMIT and base.chosen_by != BY_USER
    if is_own_edit or is_committed_choice or (is_renamed and base.chosen_by == checkout.chosen_by):
        return []

    changed = [setting for setting in checkout.find_supplied(file) if not last.changes.keeps(setting)]
    if file.name in OVERRIDE_FILE_NAMES:
        return changed
    return [setting for setting in changed if last.changes.find_deployed(setting)]


def _describe_unread_file(checkout: CheckoutSources, last: LastDeploy, source: Source) -> Cause:
    if checkout.files.named(source.file).exists:
        remedy = _advise_files(checkout, [*dict.fromkeys([*last.compose_files, source.file])])
    else:
        remedy = "Copy the file from the checkout that deployed it, or commit it there."
    return Cause(f"Without {source.file}, these settings would change:", remedy, affects_stack=True)


def _advise_files(checkout: CheckoutSources, names: Sequence[str]) -> str:
    flags = " ".join(f"-f {shlex.quote(name)}" for name in names)
    variable = shlex.quote(f"COMPOSE_FILE={':'.join(names)}")
    return f"Pass `{flags}`, or store the list with `shoal env set -p {checkout.project.name} {variable}`."
