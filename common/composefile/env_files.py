"""Combines a service's environment variables and labels with those from `env_file` and `label_file`."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any, NamedTuple

from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys
from common.compose.values import as_bool, as_key_value_map, as_labels, as_str, as_str_list
from common.composefile.dotenv import parse_dotenv, read_dotenv
from common.composefile.load import MergedComposeFiles
from common.errors import InvalidArgument
from common.notation.pairs import collect_environment, collect_labels

Entry = dict[str, Any]


class EnvFile(NamedTuple):
    """Describes an entry of `env_file`. With `adds_stored`, the stack's stored variables follow the file's, or stand in for them."""

    path: str
    is_raw: bool
    is_read: bool
    adds_stored: bool


def resolve_environment(name: str, compose: MergedComposeFiles) -> dict[str, str | None]:
    """Return the service's environment.

    A name without a value is looked up in the project's variables. If it is not set there, it maps to None, which unsets the
    image's variable.
    """
    where = f"services.{name}"
    inline = as_key_value_map(compose["services"][name].get("environment"), f"{where}.environment")
    loaded: dict[str, str] = {}
    for file, values in read_env_files(name, compose):
        loaded |= values
        if file.adds_stored:
            loaded |= compose.variables.layers.stored
        compose.budget.add_characters(sum(map(len, loaded.values())), f"{where}.env_file")

    pairs = [key if value is None else f"{key}={value}" for key, value in inline.items()]
    try:
        settings = as_labels(collect_environment((), pairs, compose.env), where)
    except ValueError as error:
        raise ComposeError(where, str(error), at=f"{where}.environment") from None
    return {**loaded, **inline, **settings} if compose.compose_mode else {**inline, **loaded, **settings}


def read_env_files(name: str, compose: MergedComposeFiles) -> Iterator[tuple[EnvFile, dict[str, str]]]:
    """Yield each env file of the service with its own variables. Raises ComposeError."""
    where = f"services.{name}"
    inline = as_key_value_map(compose["services"][name].get("environment"), f"{where}.environment")
    scope = {**{key: value for key, value in inline.items() if value is not None}, **compose.env}
    earlier: dict[str, str] = {}
    for file in find_env_files(name, compose):
        try:
            if not file.is_read:
                values = {}
            elif file.is_raw:
                values = as_labels(collect_environment([file.path], (), compose.env), where)
            else:
                values = parse_dotenv(compose.reader.read_text(file.path), file.path, scope, earlier)
        except (ValueError, InvalidArgument) as error:
            raise ComposeError(where, str(error), at=f"{where}.env_file") from None
        earlier |= values
        yield file, values


def find_env_files(name: str, compose: MergedComposeFiles) -> Iterator[EnvFile]:
    where = f"services.{name}.env_file"
    value = compose["services"][name].get("env_file") or []
    for item in value if isinstance(value, list) else [value]:
        entry = check_compose_keys(
            item if isinstance(item, dict) else {"path": item}, ("path", "required", "format"), where
        )
        if (form := as_str(entry.get("format"), where)) not in ("", "raw"):
            raise ComposeError(f"{where}.format", f"unknown format {form!r}: use raw, or remove the key")
        path = compose.resolve_path(as_str(entry.get("path"), where))
        exists = os.path.exists(path)
        is_required = as_bool(entry.get("required", True), f"{where}.required")
        yield EnvFile(
            path,
            is_raw=bool(form) or not compose.compose_mode,
            is_read=exists or (is_required and not compose.variables.layers.stored),
            adds_stored=not exists or path == compose.resolve_path(".env"),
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
