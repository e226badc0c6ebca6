"""Makes a loaded project independent of the client machine: reads referenced files, makes paths absolute and resolves variables.

The data of secrets and configs is sent separately and is never part of the project.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from copy import copy
from typing import Any, NamedTuple

from common.compose.errors import ComposeError
from common.compose.names import PINNED_NODE_KEY, Sections
from common.compose.spelling import with_legacy_key_names
from common.compose.values import as_str_list
from common.composefile.bind_mounts import (
    first_relative_bind_source,
    may_have_files_elsewhere,
    resolve_mounts,
    resolve_volumes,
)
from common.composefile.commands import normalize_command
from common.composefile.compose_mode import apply_compose_mode, check_dependencies, with_compose_label
from common.composefile.contents import SECTIONS, skippable_secrets_or_configs
from common.composefile.env_files import resolve_environment, resolve_labels
from common.composefile.load import MergedComposeFiles
from common.notation.policies import inline_seccomp_profiles

Entry = dict[str, Any]

_BARE_IMAGE_ID = re.compile(r"[a-f0-9]{64}")  # never a valid repository name


class LocalNode(NamedTuple):
    """Identifies the node that the compose file is on."""

    id: str
    name: str
    has_peers: bool = False


def normalize_project(compose: MergedComposeFiles, node: LocalNode | None = None) -> Sections:
    """Return the normalized project. Services that mount relative paths are pinned to `node`. Raises ComposeError."""
    services = {name: _normalize_service(name, compose, node) for name in compose["services"]}
    return with_legacy_key_names(
        {**compose.sections, **_needed_files(compose), "volumes": resolve_volumes(compose), "services": services}
    )


def legacy_normalized_services(
    compose: MergedComposeFiles, project: Sections, node: LocalNode | None = None
) -> dict[str, Entry]:
    """Return services as earlier releases normalized them, if that differs from `project`. Skip any that those releases rejected."""
    stack, services = copy(compose), dict[str, Entry]()
    stack.compose_mode = False
    for name, service in project["services"].items():
        with suppress(ComposeError):
            legacy = with_legacy_key_names({"services": {name: _normalize_base(name, stack, node)}})["services"][name]
            if {**legacy, "deploy": with_compose_label(legacy, "")} != service:
                services[name] = legacy
    return services


def apply_profiles(
    compose: MergedComposeFiles, profiles: str, *, checks_dependencies: bool = True
) -> tuple[MergedComposeFiles, list[str]]:
    """Remove the services that `profiles` ("a, b", or "*" for all) does not enable. Return the result and the removed names."""
    enabled = [profile.strip() for profile in profiles.split(",")]
    by_service = {
        name: as_str_list(service.get("profiles"), f"services.{name}.profiles")
        for name, service in compose["services"].items()
    }
    disabled = [
        name
        for name, declared in by_service.items()
        if declared and "*" not in enabled and set(declared).isdisjoint(enabled)
    ]
    services = {name: service for name, service in compose["services"].items() if name not in disabled}
    if compose.compose_mode and checks_dependencies:
        for name, service in services.items():
            check_dependencies(service, compose["services"], disabled, f"services.{name}")
    return compose.with_services(
        {name: drop_dependencies(service, disabled) for name, service in services.items()}
    ), disabled


def drop_dependencies(service: Entry, disabled: list[str]) -> Entry:
    depends_on = service.get("depends_on")
    if isinstance(depends_on, list):
        return {**service, "depends_on": [name for name in depends_on if name not in disabled]}
    if isinstance(depends_on, dict):
        return {
            **service,
            "depends_on": {name: options for name, options in depends_on.items() if name not in disabled},
        }
    return service


def _needed_files(compose: MergedComposeFiles) -> dict[str, dict[str, Entry]]:
    skipped = {section: skippable_secrets_or_configs(compose, section) for section in SECTIONS}
    return {
        section: {name: entry for name, entry in compose[section].items() if name not in names}
        for section, names in skipped.items()
    }


def _normalize_service(name: str, compose: MergedComposeFiles, node: LocalNode | None) -> Entry:
    where = f"services.{name}"
    service = _normalize_commands(_normalize_base(name, compose, node), compose, where)
    if _BARE_IMAGE_ID.fullmatch(str(service.get("image"))):
        service["image"] = f"sha256:{service['image']}"
    return apply_compose_mode(service, compose, where) if compose.compose_mode else service


def _normalize_base(name: str, compose: MergedComposeFiles, node: LocalNode | None) -> Entry:
    """Apply the normalization steps that earlier releases also performed."""
    service, where = compose["services"][name], f"services.{name}"
    result = {key: value for key, value in service.items() if key not in ("env_file", "label_file")}
    if service.get("environment") or service.get("env_file"):
        result["environment"] = resolve_environment(name, compose)
    if service.get("label_file"):
        result["labels"] = resolve_labels(service, compose, where)
    if service.get("volumes"):
        result["volumes"] = resolve_mounts(name, compose)
    if service.get("security_opt"):
        result["security_opt"] = _normalize_security_opt(service["security_opt"], f"{where}.security_opt")
    if node and (source := first_relative_bind_source(name, compose)):
        result[PINNED_NODE_KEY] = _project_pin(name, compose, node, source)
    return result


def _project_pin(name: str, compose: MergedComposeFiles, node: LocalNode, source: str) -> Entry:
    """Return the pin of a service that mounts the relative path `source`. Rewording a reason changes deployed specs."""
    kind = "file" if os.path.isfile(compose.resolve_path(source)) else "folder"
    pin: Entry = {"id": node.id, "reason": f"{source} is a {kind} of node {node.name}"}
    if node.has_peers and may_have_files_elsewhere(name, compose):
        pin["optional"] = True
    return pin


def _normalize_commands(entry: Entry, compose: MergedComposeFiles, where: str) -> Entry:
    """Normalize the commands of a service or of one of its lifecycle hooks."""
    result = dict(entry)
    for key in ("command", "entrypoint"):
        if isinstance(command := entry.get(key), str):
            result[key] = normalize_command(command, f"{where}.{key}", compose_mode=compose.compose_mode)
    for key in ("post_start", "pre_stop"):
        if isinstance(hooks := entry.get(key), list):
            located = ((hook, f"{where}.{key}[{n}]") for n, hook in enumerate(hooks))
            result[key] = [
                _normalize_commands(hook, compose, at) if isinstance(hook, dict) else hook for hook, at in located
            ]
    return result


def _normalize_security_opt(value: Any, where: str) -> list[str]:
    try:
        return inline_seccomp_profiles(as_str_list(value, where))
    except ValueError as error:
        raise ComposeError(where, str(error)) from None
