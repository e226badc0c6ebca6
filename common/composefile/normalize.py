"""Makes a loaded project independent of the client machine: reads referenced files, makes paths absolute and resolves variables.

The data of secrets and configs is sent separately and is never part of the project.
"""

from __future__ import annotations

from contextlib import suppress
from copy import copy
from typing import Any, NamedTuple

from common.compose.errors import ComposeError
from common.compose.names import Sections
from common.compose.service import PINNED_NODE_KEY
from common.compose.values import as_command, as_str_list
from common.composefile.bind_mounts import first_relative_source, resolve_mounts, resolve_volumes
from common.composefile.commands import split_command
from common.composefile.compose_mode import apply_compose_mode, check_dependencies, with_compose_label
from common.composefile.contents import SECTIONS, skippable_files
from common.composefile.env_files import resolve_environment, resolve_labels
from common.composefile.load import Compose
from common.notation.policies import inline_seccomp_profiles

Entry = dict[str, Any]


class LocalNode(NamedTuple):
    """Identifies the node that the compose file is on."""

    id: str
    name: str


def normalize_project(compose: Compose, here: LocalNode | None = None) -> Sections:
    """Return the normalized project. Services that mount relative paths are pinned to the node `here`. Raises ComposeError."""
    services = {name: _normalize_service(name, compose, here) for name in compose["services"]}
    return {**compose.sections, **_needed_files(compose), "volumes": resolve_volumes(compose), "services": services}


def legacy_services(compose: Compose, project: Sections, here: LocalNode | None = None) -> dict[str, Entry]:
    """Return the services that earlier releases normalized differently from `project`, in that form. Omit those they rejected."""
    stack, found = copy(compose), dict[str, Entry]()
    stack.as_project = False
    for name, service in project["services"].items():
        with suppress(ComposeError):
            earlier = _normalize_base(name, stack, here)
            if {**earlier, "deploy": with_compose_label(earlier, "")} != service:
                found[name] = earlier
    return found


def apply_profiles(compose: Compose, profiles: str) -> tuple[Compose, list[str]]:
    """Remove the services that `profiles` ("a, b", or "*" for all) does not enable. Return the result and the removed names."""
    given = [profile.strip() for profile in profiles.split(",")]
    wanted = {
        name: as_str_list(service.get("profiles"), f"services.{name}.profiles")
        for name, service in compose["services"].items()
    }
    left_out = [name for name, own in wanted.items() if own and "*" not in given and set(own).isdisjoint(given)]
    services = {name: service for name, service in compose["services"].items() if name not in left_out}
    if compose.as_project:
        for name, service in services.items():
            check_dependencies(service, compose["services"], f"services.{name}")
    return compose.with_services(
        {name: _drop_dependencies(service, left_out) for name, service in services.items()}
    ), left_out


def _drop_dependencies(service: Entry, left_out: list[str]) -> Entry:
    """Return `service` without its dependencies on services that are not deployed."""
    needs = service.get("depends_on")
    if isinstance(needs, list):
        return {**service, "depends_on": [name for name in needs if name not in left_out]}
    if isinstance(needs, dict):
        return {**service, "depends_on": {name: given for name, given in needs.items() if name not in left_out}}
    return service


def _needed_files(compose: Compose) -> dict[str, dict[str, Entry]]:
    left_out = {section: skippable_files(compose, section) for section in SECTIONS}
    return {
        section: {name: entry for name, entry in compose[section].items() if name not in names}
        for section, names in left_out.items()
    }


def _normalize_service(name: str, compose: Compose, here: LocalNode | None) -> Entry:
    where = f"services.{name}"
    found = _normalize_commands(_normalize_base(name, compose, here), compose, where)
    return apply_compose_mode(found, compose, where) if compose.as_project else found


def _normalize_base(name: str, compose: Compose, here: LocalNode | None) -> Entry:
    """Apply the normalization steps that earlier releases also performed."""
    service, where = compose["services"][name], f"services.{name}"
    found = {key: value for key, value in service.items() if key not in ("env_file", "label_file")}
    if service.get("environment") or service.get("env_file"):
        found["environment"] = resolve_environment(service, compose, where)
    if service.get("label_file"):
        found["labels"] = resolve_labels(service, compose, where)
    if service.get("volumes"):
        found["volumes"] = resolve_mounts(name, compose)
    if service.get("security_opt"):
        found["security_opt"] = _normalize_security_opt(service["security_opt"], f"{where}.security_opt")
    if here and (folder := first_relative_source(name, compose)):
        found[PINNED_NODE_KEY] = {"id": here.id, "reason": f"{folder} is a folder of node {here.name}"}
    return found


def _normalize_commands(entry: Entry, compose: Compose, where: str) -> Entry:
    """Normalize the commands of a service or of one of its lifecycle hooks."""
    found = dict(entry)
    for key in ("command", "entrypoint"):
        if isinstance(given := entry.get(key), str):
            found[key] = _normalize_command(given, compose, f"{where}.{key}")
    for key in ("post_start", "pre_stop"):
        if isinstance(hooks := entry.get(key), list):
            places = ((hook, f"{where}.{key}[{n}]") for n, hook in enumerate(hooks))
            found[key] = [
                _normalize_commands(hook, compose, at) if isinstance(hook, dict) else hook for hook, at in places
            ]
    return found


def _normalize_command(given: str, compose: Compose, where: str) -> str | list[str]:
    """Keep the string if managers would split it as Docker's clients do. Otherwise, return the arguments."""
    found = split_command(given, where, as_project=compose.as_project)
    with suppress(ComposeError):
        if as_command(given, where) == found:
            return given
    return found


def _normalize_security_opt(value: Any, where: str) -> list[str]:
    try:
        return inline_seccomp_profiles(as_str_list(value, where))
    except ValueError as error:
        raise ComposeError(where, str(error)) from None
