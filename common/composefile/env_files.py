"""Combines a service's environment variables and labels with those from `env_file` and `label_file`."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any

from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys
from common.compose.values import as_bool, as_key_value_map, as_labels, as_str, as_str_list
from common.composefile.dotenv import read_dotenv
from common.composefile.load import MergedComposeFiles
from common.errors import InvalidArgument
from common.notation.pairs import collect_environment, collect_labels

Entry = dict[str, Any]


def resolve_environment(service: Entry, compose: MergedComposeFiles, where: str) -> dict[str, str | None]:
    """Return the service's environment.

    A name without a value is looked up in the project's variables. If it is not set there, it maps to None, which unsets the
    image's variable.
    """
    inline, loaded = as_key_value_map(service.get("environment"), f"{where}.environment"), dict[str, str]()
    scope = {**{name: value for name, value in inline.items() if value is not None}, **compose.env}
    files = [*_env_files(service.get("env_file"), compose, f"{where}.env_file")]
    at = f"{where}.{'env_file' if files else 'environment'}"
    try:
        for path, raw in files:
            loaded |= (
                as_labels(collect_environment([path], (), compose.env), at) if raw else read_dotenv(path, scope, loaded)
            )
            compose.budget.add_characters(sum(map(len, loaded.values())), at)
        pairs = [name if value is None else f"{name}={value}" for name, value in inline.items()]
        settings = as_labels(collect_environment((), pairs, compose.env), at)
    except (ValueError, InvalidArgument) as error:
        raise ComposeError(where, str(error), at=at) from None
    return {**loaded, **inline, **settings} if compose.compose_mode else {**inline, **loaded, **settings}


def _env_files(value: Any, compose: MergedComposeFiles, where: str) -> Iterator[tuple[str, bool]]:
    """Yield the path of each file that exists or is required, and whether to read it in raw format."""
    for item in value if isinstance(value, list) else [value] if value else []:
        entry = check_compose_keys(
            item if isinstance(item, dict) else {"path": item}, ("path", "required", "format"), where
        )
        if (form := as_str(entry.get("format"), where)) not in ("", "raw"):
            raise ComposeError(f"{where}.format", f"unknown format {form!r}: use raw, or remove the key")
        path = compose.resolve_path(as_str(entry.get("path"), where))
        if as_bool(entry.get("required", True), f"{where}.required") or os.path.exists(path):
            yield path, bool(form) or not compose.compose_mode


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
