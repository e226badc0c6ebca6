"""Finds the settings that would change because a deploy reads other compose files than the last one."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence

from cli.stack.checkout.checkout import BY_COMMIT, BY_USER, Checkout
from cli.stack.checkout.files import VersionedFile
from cli.stack.checkout.settings import Setting
from cli.stack.checkout.sources import Source, find_supplied
from cli.stack.checks.finding import Severity
from cli.stack.checks.guard.cause import Cause, UnintendedChange
from cli.stack.checks.guard.last_deploy import LastDeploy
from common.compose.file_names import BASE_FILE_NAMES, OVERRIDE_FILE_NAMES
from common.compose.variables import DOTENV, PROJECT_TEMPLATE

# The settings that can declare a route, replicas or a backup schedule.
_PROTECTION_KEY = re.compile(r"x-shoal\.|(deploy\.)?labels\.|deploy\.(replicas|mode|(x-)?autoscale)|scale$|volumes$")


def has_explicit_files(checkout: Checkout) -> bool:
    """Return whether -f, or COMPOSE_FILE in the shell or the cluster, chose the compose files."""
    return checkout.project.files_source not in ("", DOTENV, "--path")


def find_unread_file_changes(checkout: Checkout, last: LastDeploy) -> Iterator[UnintendedChange]:
    if has_explicit_files(checkout):
        return
    for owner, source in _find_unread_sources(checkout, last):
        if _is_withdrawn(checkout, last, source):
            continue
        cause = _describe_unread_file(checkout, last, source)
        for setting in _find_lost_settings(checkout, last, owner, source):
            if not _has_successor(checkout, last, source, setting):
                yield UnintendedChange(cause, setting)


def find_lost_protections(checkout: Checkout, last: LastDeploy) -> Iterator[UnintendedChange]:
    """Yield the routes, replicas and backup schedules that are lost with a file, even if the user chose to leave that out."""
    lost = [
        (source, setting)
        for owner, source in _find_unread_sources(checkout, last)
        for setting in _find_lost_settings(checkout, last, owner, source)
        if _PROTECTION_KEY.match(setting.key) and not _has_successor(checkout, last, source, setting)
    ]
    protections = last.list_lost_protections(checkout.project.only) if lost else []
    if not protections:
        return

    files = [*dict.fromkeys(source.file for source, _ in lost)]
    if all(checkout.files.named(name).exists for name in files):
        remedy = advise_files(checkout, [*dict.fromkeys([*last.compose_files, *files])])
    else:
        remedy = "Restore the file, or move these settings to another one."
    cause = Cause(f"Without {', '.join(files)}, the stack would lose {', '.join(protections)}:", remedy)
    yield from (UnintendedChange(cause, setting) for _, setting in lost)


def _find_unread_sources(checkout: Checkout, last: LastDeploy) -> Iterator[tuple[str, Source]]:
    read = {file.name for file in (*checkout.compose_files, *checkout.included_files)}
    for owner, sources in last.find_compose_sources():
        for source in sources:
            if source.file not in read and not _is_renamed_by_commit(checkout, source):
                yield owner, source


def _is_renamed_by_commit(checkout: Checkout, source: Source) -> bool:
    """Return whether a commit gave the file a default name that Compose prefers, so that its changes are ordinary edits.

    That file is new, or the last deploy would have read it. One with a later name may be an old file that a deletion has uncovered.
    """
    if source.chosen_by or checkout.chosen_by or source.edits or not _is_dropped_by_commit(checkout, source):
        return False
    for names in (BASE_FILE_NAMES, OVERRIDE_FILE_NAMES):
        if source.file in names:
            preferred = names[: names.index(source.file)]
            return any(file.name in preferred and file.is_tracked for file in checkout.compose_files)
    return False


def find_added_file_changes(checkout: Checkout, last: LastDeploy) -> Iterator[UnintendedChange]:
    if has_explicit_files(checkout) or not last.compose_files:
        return
    for file in _find_added_files(checkout, last):
        base, *_ = dict(last.find_compose_sources())[PROJECT_TEMPLATE]
        reason = f"The last deploy did not apply {file.name}, which would change:"
        cause = Cause(reason, advise_files(checkout, last.compose_files), affects_stack=True)
        for setting in _find_overridden_settings(checkout, last, file, base):
            yield UnintendedChange(cause, setting)


def _is_withdrawn(checkout: Checkout, last: LastDeploy, source: Source) -> bool:
    """Return whether a file with a default name was removed where it was deployed: by the user, or by a commit."""
    if source.chosen_by or checkout.project.files_source == "--path":
        return False
    return last.is_own(source) or (not last.is_other_directory and _is_dropped_by_commit(checkout, source))


def _is_temporary(checkout: Checkout, last: LastDeploy, source: Source) -> bool:
    """Return whether this checkout added the file to a deploy, as with -f, and the stack stays as available without it."""
    if source.chosen_by != BY_USER or checkout.project.is_followed or not checkout.identity.matches(source.checkout):
        return False
    return not (last.has_lost_selection or last.list_lost_protections())


def _is_dropped_by_commit(checkout: Checkout, source: Source) -> bool:
    choices = (source.chosen_by, checkout.chosen_by)
    is_deselected = BY_COMMIT in choices and BY_USER not in choices
    return source.tracked and (is_deselected or checkout.files.named(source.file).is_absent_from_commit)


def _has_successor(checkout: Checkout, last: LastDeploy, source: Source, setting: Setting) -> bool:
    """Return whether the file was renamed, and still has a value for the setting."""
    base = checkout.compose_files[0]
    is_base_renamed = {source.file, base.name} <= {*BASE_FILE_NAMES} and not checkout.files.named(source.file).exists
    is_forgotten = source.chosen_by == BY_USER and not checkout.chosen_by
    if not is_base_renamed and (is_forgotten or not _is_dropped_by_commit(checkout, source)):
        return False

    new_files = [file for file in checkout.compose_files if file.name not in last.compose_files]
    is_unattributed = "" in source.digests  # the record does not list the file's settings
    if new_files and (is_unattributed or base in new_files):
        return not last.changes.removes(setting)
    return any(setting in find_supplied(checkout, file) for file in new_files)


def _find_lost_settings(checkout: Checkout, last: LastDeploy, owner: str, source: Source) -> Iterator[Setting]:
    for key, digest in source.digests.items():
        setting = Setting(owner, key)
        if not key:
            yield from last.changes.find_changed(setting)
        elif checkout.settings.current.get(setting, "") != digest and not last.changes.keeps(setting):
            yield setting


def _find_added_files(checkout: Checkout, last: LastDeploy) -> Iterator[VersionedFile]:
    """Yield the override files that are new, or that now follow a file which used to override them."""
    position = 0
    for file in checkout.compose_files:
        if file.name in last.compose_files[position:]:
            position = last.compose_files.index(file.name, position)
        elif file is not checkout.compose_files[0]:
            yield file


def _find_overridden_settings(checkout: Checkout, last: LastDeploy, file: VersionedFile, base: Source) -> list[Setting]:
    """`base` is the last deploy's first file. A file that COMPOSE_FILE lists is allowed to add settings."""
    is_own_edit = last.is_own(base) and not base.chosen_by and (checkout.chosen_by or not file.is_tracked)
    is_renamed = file.is_tracked and any(
        checkout.files.named(name).is_absent_from_commit for name in last.compose_files[1:]
    )
    if is_own_edit or (is_renamed and base.chosen_by == checkout.chosen_by):
        return []

    changed = [setting for setting in find_supplied(checkout, file) if not last.changes.keeps(setting)]
    if file.name in OVERRIDE_FILE_NAMES:
        return changed
    if checkout.chosen_by == BY_COMMIT and base.chosen_by != BY_USER:
        return []
    return [setting for setting in changed if last.changes.find_deployed(setting)]


def _describe_unread_file(checkout: Checkout, last: LastDeploy, source: Source) -> Cause:
    if _is_dropped_by_commit(checkout, source):
        remedy = "Restore the file's settings."
        if not last.list_lost_protections():
            confirmation = advise_files(checkout, [file.name for file in checkout.compose_files])
            remedy = f"Restore the file's settings, or confirm the new files. {confirmation}"
    elif checkout.files.named(source.file).exists:
        remedy = advise_files(checkout, [*dict.fromkeys([*last.compose_files, source.file])])
    else:
        remedy = "Copy the file from the checkout that deployed it, or commit it there."

    reason = f"Without {source.file}, these settings would change:"
    severity = Severity.NOTE if _is_temporary(checkout, last, source) else Severity.STOP
    return Cause(reason, remedy, affects_stack=True, severity=severity)


def advise_files(checkout: Checkout, names: Sequence[str]) -> str:
    flags = " ".join(f"-f {shlex.quote(name)}" for name in names)
    variable = shlex.quote(f"COMPOSE_FILE={':'.join(names)}")
    return f"Pass `{flags}`, or store the list with `shoal env set -p {checkout.project.name} {variable}`."
