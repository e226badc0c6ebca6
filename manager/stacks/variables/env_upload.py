"""Reads an uploaded env file as `shoal env import` does.

The current revision takes the place of the checkout, and there is no shell: references never see a process's environment.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import msgspec

from common.compose.variables import (
    DOTENV,
    MAX_FILE_NAME_LENGTH,
    MAX_NAME_LENGTH,
    StoredVariables,
    check_env_file_name,
    is_variable_name,
    plain_key,
    split_variable_key,
    variable_key,
    with_plain_keys,
)
from common.composefile.dotenv import DotenvEntry
from common.composefile.env_import.entries import parse_entries
from common.composefile.env_import.imported_file import ImportedFile, ReportNote, expand_entries
from common.composefile.env_import.target import (
    ImportTarget,
    accepts_empty_file,
    build_import_target,
    choose_stored_file,
    match_file_name,
    resolve_named_file,
)
from common.composefile.interpolate import MissingVariableError
from common.errors import InvalidArgument, TooLarge, errors_of_field
from common.fs.textfiles import decode_text
from common.limits import MAX_ENV_UPLOAD_ENTRIES, MAX_ENV_UPLOAD_REFERENCES, MAX_ENV_UPLOAD_SIZE
from common.masking import sanitize_line
from common.model.variables import EnvFileUpload, VariablesUpdate
from common.responses.variables import EnvImportJson
from manager.stacks.revisions import find_stack, unseal_templates
from manager.stacks.variables.variable_set import VariableSet
from manager.state.vault import Vault
from manager.store.base import StoreView


class DeployedEnvFiles(NamedTuple):
    """Lists the env files of a stack's services. `names` also has those of revisions that do not record them by service."""

    names: frozenset[str] = frozenset()
    by_service: Mapping[str, Sequence[str]] = {}
    keys: frozenset[str] = frozenset()  # of the variables that the services got from them


class ParsedUpload(NamedTuple):
    update: VariablesUpdate
    notes: list[str]


def find_deployed_env_files(view: StoreView, name: str, vault: Vault) -> DeployedEnvFiles:
    stack = find_stack(view, name)
    if stack is None:
        return DeployedEnvFiles()

    templates = unseal_templates(stack, stack.current_revision, vault)
    by_service = {
        where.removeprefix("services."): [file.name for file in template.files]
        for where, template in templates.items()
        if template.files
    }
    names = {file for files in by_service.values() for file in files}
    if stack.origin:
        names |= {*(stack.origin.env_files or ())} - {*stack.origin.files}
    read_files = (file for template in templates.values() for file in template.files)
    keys = {variable_key(file.name, variable) for file in read_files for variable in file.local or ()}
    return DeployedEnvFiles(frozenset(names), by_service, frozenset(keys))


def parse_upload(
    upload: EnvFileUpload, stored: StoredVariables, deployed: DeployedEnvFiles, *, refuses_duplicates: bool = False
) -> ParsedUpload:
    """Return the update that stores the file. It can be slow, so call it in a thread. Raises InvalidArgument, TooLarge."""
    notes: list[str] = []
    with errors_of_field("As"):
        target = _find_target(upload, stored, deployed, notes.append)
    with errors_of_field("Content"):
        entries = _read_entries(upload, notes.append, allows_empty=accepts_empty_file(target, stored))
    with errors_of_field("As"):
        names = [entry.name for entry in entries]
        name = choose_stored_file(target, names, stored, notes.append, is_named=bool(upload.named))
        if refuses_duplicates and not target.name:
            _check_no_duplicates(names, stored, deployed)
    with errors_of_field("Content"):
        file = _expand(entries, name, stored)

    file.warn_about_split_values(notes.append)
    update = msgspec.convert(file.build_update(), VariablesUpdate)
    return ParsedUpload(update, notes)


def describe_import(parsed: ParsedUpload, before: VariableSet, after: VariableSet) -> EnvImportJson:
    """Name what the import changes. A variable that gains or loses a reference changes, even if it keeps its value."""
    old = with_plain_keys(before.values)
    new = with_plain_keys(after.values)
    added = new.keys() - old.keys()
    changed = {key for key in old if old[key] != new[key] or before.expressions.get(key) != after.expressions.get(key)}

    file = parsed.update.file or ""
    imported = {plain_key(variable_key(file, name)) for name in parsed.update.values}
    return {
        "File": file,
        "Added": sorted(added),
        "Changed": sorted(changed),
        "Unchanged": sorted(imported - added - changed),
        "Notes": parsed.notes,
    }


def _find_target(
    upload: EnvFileUpload, stored: StoredVariables, deployed: DeployedEnvFiles, report: ReportNote
) -> ImportTarget:
    check_env_file_name(upload.named)
    if upload.named:
        name = resolve_named_file(upload.named, deployed.names, report)
    else:
        name = match_file_name(upload.file_name or "-", deployed.names, stored)
    return build_import_target(name, deployed.by_service, is_raw=upload.raw)


def _check_no_duplicates(names: Sequence[str], stored: StoredVariables, deployed: DeployedEnvFiles) -> None:
    """Reject new project variables that an env file already has, because its services would keep the old values."""
    new_names = {*names} - with_plain_keys(stored.values).keys()
    for key in sorted({*stored.values, *deployed.keys}):
        file, name = split_variable_key(key)
        if file not in ("", DOTENV) and name in new_names:
            raise InvalidArgument(
                f"{name} is already a variable of {file}: to change it, have the values stand in for {file}. "
                f"To add variables for the compose files, have them stand in for {DOTENV}"
            )


def _read_entries(upload: EnvFileUpload, report: ReportNote, *, allows_empty: bool) -> list[DotenvEntry]:
    label = sanitize_line(upload.file_name[:MAX_FILE_NAME_LENGTH]) or "the pasted text"
    if len(upload.content) > MAX_ENV_UPLOAD_SIZE:
        raise TooLarge(f"{label} exceeds {MAX_ENV_UPLOAD_SIZE >> 20} MiB: use secrets or configs for large values")
    try:
        text = decode_text(upload.content)
    except ValueError as error:
        raise InvalidArgument(f"cannot read {label}: {error}") from None

    entries = parse_entries(
        text, label, report, is_raw=upload.raw, allows_empty=allows_empty and bool(upload.file_name), quotes_names=False
    )
    if len(entries) > MAX_ENV_UPLOAD_ENTRIES:
        raise InvalidArgument(f"{label} has more than {MAX_ENV_UPLOAD_ENTRIES} assignments: remove the repeated ones")
    if sum(len(entry.referenced_names) for entry in entries) > MAX_ENV_UPLOAD_REFERENCES:
        raise InvalidArgument(f"{label} has more than {MAX_ENV_UPLOAD_REFERENCES} references: use `shoal env import`")
    return entries


def _expand(entries: Sequence[DotenvEntry], name: str, stored: StoredVariables) -> ImportedFile:
    """Unlike the command's errors, these are logged, so they identify a line without quoting it."""
    for entry in entries:
        if not is_variable_name(entry.name):  # it can be the end of a wrapped value
            raise InvalidArgument(
                f"{entry.where}: invalid variable name: use up to {MAX_NAME_LENGTH} letters, digits, _, . and -, "
                "starting with a letter or _"
            )
    try:
        return expand_entries(entries, name, stored, shell={})
    except MissingVariableError as error:  # the message of ${NAME:?message} can contain values
        raise InvalidArgument(
            f"{error.where}: the value requires a variable that is empty or not set: add it to the file"
        ) from None
