"""Combines a service's environment variables and labels with those from `env_file` and `label_file`."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping
from typing import Any, NamedTuple

from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys
from common.compose.values import as_bool, as_key_value_map, as_labels, as_str, as_str_list
from common.compose.variables import DOTENV, project_variables, supply_env_file, variables_of_file
from common.composefile.dotenv import parse_dotenv, read_dotenv
from common.composefile.interpolate import UnsetCallback, ignore_unset_variable
from common.composefile.load import MergedComposeFiles
from common.composefile.project_variables import env_file_name
from common.errors import InvalidArgument
from common.fs.textfiles import non_comment_lines
from common.notation.pairs import collect_environment, collect_labels

Entry = dict[str, Any]


class EnvFile(NamedTuple):
    """Describes an entry of `env_file`. The service gets the file's variables if it `is_read`, and then the `stored` ones."""

    path: str
    name: str
    is_raw: bool
    is_read: bool
    is_imported: bool
    stored: dict[str, str]
    recorded: dict[str, str] | None = None  # stands in for the file's contents


def resolve_environment(name: str, compose: MergedComposeFiles) -> dict[str, str | None]:
    """Return the service's environment.

    A name without a value is looked up in the project's variables. If it is not set there, it maps to None, which unsets the
    image's variable.
    """
    where = f"services.{name}"
    inline = as_key_value_map(compose["services"][name].get("environment"), f"{where}.environment")
    loaded: dict[str, str] = {}
    for file, values in read_env_files(name, compose):
        loaded |= values | file.stored
        compose.budget.add_characters(sum(map(len, loaded.values())), f"{where}.env_file")

    pairs = [key if value is None else f"{key}={value}" for key, value in inline.items()]
    try:
        settings = as_labels(collect_environment((), pairs, compose.env), where)
    except ValueError as error:
        raise ComposeError(where, str(error), at=f"{where}.environment") from None
    return {**loaded, **inline, **settings} if compose.compose_mode else {**inline, **loaded, **settings}


def read_env_files(
    name: str, compose: MergedComposeFiles, on_unset: UnsetCallback = ignore_unset_variable
) -> Iterator[tuple[EnvFile, dict[str, str]]]:
    """Yield each env file of the service with the variables that are read from it. Raises ComposeError."""
    where = f"services.{name}"
    inline = as_key_value_map(compose["services"][name].get("environment"), f"{where}.environment")
    scope = {**{key: value for key, value in inline.items() if value is not None}, **compose.env}
    earlier: dict[str, str] = {}
    for file in find_env_files(name, compose):
        try:
            values = parse_env_file(file, compose, scope, earlier, on_unset) if file.is_read else {}
        except (ValueError, InvalidArgument) as error:
            message = str(error)
            if compose.preview_group and not compose.reader.has_value_file(file.path):
                message += f": store values for previews with `shoal env import --as {file.name} -p {compose.preview_group} FILE`"
            elif compose.variables.stored.values and not os.path.exists(file.path):
                message += f": restore it, or store it with `shoal env import --as {file.name} -p {compose.name} FILE`"
            raise ComposeError(where, message, at=f"{where}.env_file") from None
        if file.is_imported:  # losing a variable that imports skip would restart the service
            stored = compose.variables.stored
            unstorable = stored.deployed.get(where, {}).get("Unstorable", stored.unstorable)
            values = {**unstorable.get(file.name, {})}
        earlier |= values | file.stored
        yield file, values


def parse_env_file(
    file: EnvFile,
    compose: MergedComposeFiles,
    scope: Mapping[str, str],
    earlier: Mapping[str, str],
    on_unset: UnsetCallback = ignore_unset_variable,
) -> dict[str, str]:
    """Return the variables in the checkout's file. Raises ValueError, InvalidArgument."""
    if file.recorded is not None:
        return file.recorded
    if file.is_raw and compose.preview_group:
        lines = [line for _, line in non_comment_lines(compose.reader.read_text(file.path))]
        return as_labels(collect_environment((), lines, compose.env), file.name)
    if file.is_raw:
        return as_labels(collect_environment([file.path], (), compose.env), file.name)
    return parse_dotenv(compose.reader.read_text(file.path), file.path, scope, earlier, on_unset)


def find_env_files(name: str, compose: MergedComposeFiles) -> Iterator[EnvFile]:
    return _find_env_files(name, compose, find_inherited_names(name, compose))


def find_inherited_names(service: str, compose: MergedComposeFiles) -> Collection[str]:
    """Return the project variables that the service gets in place of a missing env file.

    The managers know this for deployed services (manager/stacks/variables/variable_scope.py). A new one gets those of the services
    whose files it lists too, so that another file never receives them.
    """
    stored = compose.variables.stored
    if stored.shared_with is None or service in stored.inherited:
        return stored.inherited_by(service)

    files = _find_unstored_files(service, compose)
    if not stored.shared_with:  # the stack had no revision at the upgrade
        lacks_required_file = any(file.is_read and not os.path.exists(file.path) for file in files.values())
        return project_variables(stored.values) if lacks_required_file else ()

    peers = compose["services"].keys() & stored.shared_with
    if not peers:  # they were renamed
        return {name for peer in stored.shared_with for name in stored.inherited_by(peer)}

    names: set[str] = set()
    for peer in peers:
        peer_files = _find_unstored_files(peer, compose)
        if peer_files and peer_files.keys() <= files.keys():
            names.update(stored.inherited_by(peer))
    return names


def _find_unstored_files(service: str, compose: MergedComposeFiles) -> dict[str, EnvFile]:
    files = _find_env_files(service, compose, ())
    return {file.name: file for file in files if not file.is_imported and file.name != DOTENV}


def _find_env_files(name: str, compose: MergedComposeFiles, inherited: Collection[str]) -> Iterator[EnvFile]:
    where = f"services.{name}.env_file"
    stored = compose.variables.stored
    recorded = compose.variables.recorded_files.get(name, {})
    value = compose["services"][name].get("env_file") or []
    for item in value if isinstance(value, list) else [value]:
        entry = check_compose_keys(
            item if isinstance(item, dict) else {"path": item}, ("path", "required", "format"), where
        )
        if (form := as_str(entry.get("format"), where)) not in ("", "raw"):
            raise ComposeError(f"{where}.format", f"unknown format {form!r}: use raw, or remove the key")
        written = as_str(entry.get("path"), where)
        path = compose.resolve_path(written)
        exists = recorded.get(written) is not None or compose.reader.has_value_file(path)
        is_required = as_bool(entry.get("required", True), f"{where}.required")
        is_required = is_required and name not in compose.unselected_services
        file = written if written in recorded else env_file_name(path, compose.directory)
        is_imported = bool(variables_of_file(stored.values, file))
        supplied = supply_env_file(stored.values, file, () if exists else inherited)
        is_stored = bool(supplied) or stored.has_empty_file(file)
        yield EnvFile(
            path,
            file,
            is_raw=bool(form) or not compose.compose_mode,
            is_read=not is_imported if exists else is_required and not is_stored,
            is_imported=is_imported,
            stored=supplied,
            recorded=recorded.get(written),
        )


def resolve_labels(service: Entry, compose: MergedComposeFiles, where: str) -> dict[str, str]:
    inline, loaded = as_labels(service.get("labels"), f"{where}.labels"), dict[str, str]()
    files = [compose.resolve_path(path) for path in as_str_list(service["label_file"], f"{where}.label_file")]
    try:
        if not compose.compose_mode:
            return collect_labels(files, inline.items())
        for path in files:
            loaded = read_dotenv(path, {}, loaded)
            compose.budget.add_characters(sum(map(len, loaded.values())), f"{where}.label_file")
    except (ValueError, InvalidArgument) as error:
        raise ComposeError(f"{where}.label_file", str(error)) from None
    return loaded | inline
