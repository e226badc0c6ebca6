"""Chooses the env file of a project that an import stores values for."""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from common.compose.variables import DOTENV, StoredVariables, split_variable_key, variables_of_file
from common.composefile.env_import.imported_file import ReportNote
from common.errors import InvalidArgument


class ImportTarget(NamedTuple):
    """Names an env file relative to the project directory. With an empty name, the values stand in for no file.

    `services` has the number of env files of each service that lists this one.
    """

    name: str = ""
    is_raw: bool = False
    services: Mapping[str, int] = {}


def build_import_target(name: str, files_by_service: Mapping[str, Sequence[str]], *, is_raw: bool) -> ImportTarget:
    services = {service: len(files) for service, files in files_by_service.items() if name in files}
    return ImportTarget(name, is_raw, services)


def resolve_named_file(named: str, listed: Collection[str], report: ReportNote) -> str:
    """Normalize the path of --as. One that no service lists is no error, because another compose file or a later commit can."""
    name = posixpath.normpath(named)
    if listed and name not in (DOTENV, *listed):
        report(f"WARNING: no service has the env file {name}: the project has {', '.join(sorted(listed))}")
    return name


def match_file_name(path: str, listed: Collection[str], stored: StoredVariables) -> str:
    """Return the listed or stored env file with this POSIX path or its base name, or "". Raises InvalidArgument."""
    known = {DOTENV, *listed, *(split_variable_key(key)[0] for key in stored.values)}
    given = posixpath.normpath(path)
    if given in known:
        return given
    matches = sorted(name for name in known if posixpath.basename(name) == posixpath.basename(given))
    if len(matches) > 1:
        raise InvalidArgument(f"{path} could stand in for {' or '.join(matches)}: choose one with --as")
    return matches[0] if matches else ""


def accepts_empty_file(target: ImportTarget, stored: StoredVariables) -> bool:
    return bool(target.name) and not variables_of_file(stored.values, target.name)


def choose_stored_file(
    target: ImportTarget, names: Collection[str], stored: StoredVariables, report: ReportNote, *, is_named: bool
) -> str:
    """Return the env file in which to store the variables `names`, or "" for none. Raises InvalidArgument."""
    if names and not is_named and _is_stored_as_project_variables(target, names, stored):
        report(f"The stack's .env keeps standing in for {target.name}. To separate them, pass --as {target.name}.")
        return ""

    if target.name:
        report(f"The values stand in for the project's {target.name}")
    else:
        report("Compose files can refer to the values. To replace an env file with them, pass --as PATH.")
    return target.name


def _is_stored_as_project_variables(target: ImportTarget, names: Collection[str], stored: StoredVariables) -> bool:
    """Return whether the project variables already stand in for the file, so that another import has to update them.

    Raises InvalidArgument if only common names suggest it, and the import could overwrite the values of other services.
    """
    if stored.shared_with is None or target.name in ("", DOTENV) or variables_of_file(stored.values, target.name):
        return False
    if any(target.services.get(service) == 1 for service in stored.shared_with):
        return True
    if stored.shared_with and target.services and target.services.keys().isdisjoint(stored.shared_with):
        return False

    common = stored.values.keys() & names
    others = {*stored.shared_with} - target.services.keys() if target.services else ()
    reaches_others = any(common.intersection(stored.inherited_by(service)) for service in others)
    if reaches_others or (common and not stored.shared_with):
        raise InvalidArgument(
            f"the stack's .env already has {', '.join(sorted(common))}, possibly from another file: "
            f"pass `--as {target.name}` to store the file separately, or update the stack's .env with `shoal env import - < FILE`"
        )
    return bool(common)
