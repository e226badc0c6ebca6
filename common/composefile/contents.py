"""Reads the data of a compose file's secrets and configs from a file, a variable or inline content."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterator
from typing import Any

from common.compose.ciphertext import has_ciphertext
from common.compose.errors import ComposeError
from common.compose.names import EXTENSION_KEY, is_external_resource
from common.compose.values import as_list, as_str
from common.composefile.load import MergedComposeFiles
from common.composefile.reader import read_limited_bytes
from common.fs.textfiles import MAX_USER_FILE_SIZE

Contents = dict[str, dict[str, bytes]]  # "secrets" or "configs" → name → data
SECTIONS = ("secrets", "configs")


def read_secrets_and_configs(
    compose: MergedComposeFiles, only: Collection[str] = (), *, skip: Collection[str] = ()
) -> Contents:
    """Read all non-external secrets and configs. For a partial deploy, `only` names the services. Raises ComposeError.

    `skip` lists entries to leave out, such as "secrets.key".
    """
    contents = {}
    for section in SECTIONS:
        skipped = {name for name in compose[section] if f"{section}.{name}" in skip}
        contents[section] = _read_section(
            compose, section, skipped | skippable_secrets_or_configs(compose, section, only)
        )
    return contents


def _read_section(compose: MergedComposeFiles, section: str, skipped: Collection[str]) -> dict[str, bytes]:
    managed = (name for name, entry in compose[section].items() if not is_external_resource(entry, f"{section}.{name}"))
    return {name: read_secret_or_config(compose, section, name) for name in managed if name not in skipped}


def skippable_secrets_or_configs(compose: MergedComposeFiles, section: str, only: Collection[str] = ()) -> set[str]:
    """Return the secrets or configs that can be skipped in compose mode, because they are missing and no service uses them."""
    if not compose.compose_mode:
        return set()
    used = {key for name in only or compose["services"] for key in _list_references(compose, name, section)}
    return {
        name for name, entry in compose[section].items() if name not in used and _is_missing(section, entry, compose)
    }


def _list_references(compose: MergedComposeFiles, name: str, section: str) -> Iterator[str]:
    """Yield the secrets or configs that a service mounts, or that its routes use. The service is not validated yet."""
    service = compose["services"][name]
    where = f"services.{name}.{section}"
    for entry in as_list(service.get(section), where):
        yield as_str(entry.get("source") if isinstance(entry, dict) else entry, where)

    extension = service.get(EXTENSION_KEY)
    if isinstance(extension, dict) and "web" in extension:
        from common.compose.web import find_route_references  # projects without routes start faster

        yield from find_route_references(extension["web"], section)


def _is_missing(section: str, entry: dict[str, Any], compose: MergedComposeFiles) -> bool:
    if variable := entry.get("environment"):
        return variable not in compose.env
    exists: Callable[[str], bool] = compose.reader.has_value_file if section == "secrets" else os.path.exists
    path = entry.get("file")
    return isinstance(path, str) and not exists(compose.resolve_path(path))


def read_secret_or_config(compose: MergedComposeFiles, section: str, name: str) -> bytes:
    """Return the data of one entry. Raises ComposeError, also if it is encrypted with sops."""
    data = _read_data(compose, section, name)
    if has_ciphertext(data.decode("latin-1")):
        raise ComposeError(
            f"{section}.{name}",
            "the content is encrypted with sops: decrypt it with `sops decrypt`; if the application decrypts it, "
            f"create it with `shoal {section.removesuffix('s')} create` and mark it as external",
        )
    return data


def _read_data(compose: MergedComposeFiles, section: str, name: str) -> bytes:
    entry, where = compose[section][name], f"{section}.{name}"
    if entry.get("content") is not None:
        return as_str(entry["content"], f"{where}.content").encode()
    if entry.get("environment") is not None:
        variable = as_str(entry["environment"], f"{where}.environment")
        value = compose.env.get(variable, compose.variables.included_contents.get(where))
        if value is None:
            raise ComposeError(where, f"the environment variable {variable} is not set", at=f"{where}.environment")
        return value.encode()
    if entry.get("file") is None:
        raise ComposeError(where, "file, environment, content or external is required")
    path = as_str(entry["file"], f"{where}.file")
    read = compose.reader.read_secret_file if section == "secrets" else read_limited_bytes
    try:
        data = read(compose.resolve_path(path))
    except OSError as error:
        raise ComposeError(where, f"cannot read {path}: {error.strerror or error}", at=f"{where}.file") from None
    if len(data) > MAX_USER_FILE_SIZE:
        raise ComposeError(where, f"{path} exceeds the {MAX_USER_FILE_SIZE >> 20} MiB limit", at=f"{where}.file")
    return data
