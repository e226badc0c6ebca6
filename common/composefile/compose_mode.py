"""Applies the service semantics of `docker compose` that differ from `docker stack deploy`."""

from __future__ import annotations

import os
from collections.abc import Container, Mapping
from contextlib import suppress
from typing import Any

from common.compose.dependency_graph import parse_depends_on
from common.compose.errors import ComposeError
from common.compose.keys import require_compose_map
from common.compose.names import COMPOSE_MODE_LABEL, EXTENSION_KEY, SHARED_NETWORK_KEY
from common.compose.runtime_policy import runtime_policy
from common.compose.sharing import shares_network
from common.compose.values import as_bool, as_labels, as_str, as_str_list
from common.compose.web import is_web_disabled
from common.composefile.load import MergedComposeFiles
from common.composefile.merge import deduplicate_service_lists
from common.notation.web import WEB_LABEL
from common.text.suggest import did_you_mean

Entry = dict[str, Any]
# container policy → task condition
_RESTART_CONDITIONS = {
    "always": "any",
    "unless-stopped": "any",
    "no": "none",
    "false": "none",
}
_LINK_DEPENDENCY = {"condition": "service_started", "restart": True}


def apply_compose_mode(service: Entry, compose: MergedComposeFiles, where: str) -> Entry:
    """Return `service` as Docker Compose interprets it. Raises ComposeError."""
    result = {
        **deduplicate_service_lists(service, where),
        "deploy": _deploy_with_restart_policy(service, f"{where}.deploy"),
    }
    if _declares_no_restarts(service, result["deploy"], f"{where}.deploy"):
        result["restart"] = "no"  # tells the declared policy from the default, which has the same condition
    for section in ("secrets", "configs"):
        if isinstance(entries := result.get(section), list):
            result[section] = [_preserve_executable(entry, section, compose, f"{where}.{section}") for entry in entries]
    if service.get("links"):
        result["depends_on"] = _dependencies_with_links(service, compose, where)
    if service.get("entrypoint") in ("", []) and service.get("command"):
        result["entrypoint"] = [""]  # clears the image's entrypoint; an empty list would keep it
    if shares_network(result):
        extension = require_compose_map(service.get(EXTENSION_KEY), f"{where}.{EXTENSION_KEY}")
        result[EXTENSION_KEY] = {**extension, SHARED_NETWORK_KEY: True}
    return result


def _preserve_executable(entry: Any, section: str, compose: MergedComposeFiles, where: str) -> Any:
    """Make a secret or config executable in the container if its source file is, unless the service sets a mode."""
    reference = entry if isinstance(entry, dict) else {"source": entry}
    definition = compose[section].get(as_str(reference.get("source"), where))
    path = definition.get("file") if isinstance(definition, dict) else None
    if reference.get("mode") is not None or not isinstance(path, str):
        return entry
    with suppress(OSError):  # reported later, when the file is read
        if os.stat(compose.resolve_path(path)).st_mode & 0o111:
            return {**reference, "mode": 0o555}
    return entry


def with_compose_label(service: Entry, where: str) -> Entry:
    """Return the service's `deploy` section with the compose mode label added."""
    deploy = require_compose_map(service.get("deploy"), where)
    return {**deploy, "labels": {**as_labels(deploy.get("labels"), f"{where}.labels"), COMPOSE_MODE_LABEL: "true"}}


def check_dependencies(service: Entry, services: Mapping[str, Entry], disabled: Container[str], where: str) -> None:
    """Raise ComposeError if the service requires or links to a service that is not defined, or is `disabled` by profiles."""
    links = [link.partition(":")[0] for link in as_str_list(service.get("links"), f"{where}.links")]
    awaited = parse_depends_on(service.get("depends_on"), f"{where}.depends_on")
    required = [name for name, options in awaited.items() if _is_required(options, f"{where}.depends_on.{name}")]
    for key, names in (("depends_on", required), ("links", links)):
        for name in names:
            if name not in services:
                message = f"service {name!r} is not defined{did_you_mean(name, services)}"
            elif name in disabled:
                profile = as_str_list(services[name]["profiles"], f"services.{name}.profiles")[0]
                optional = ", or set `required: false`" if key == "depends_on" else ""
                message = f"service {name!r} is not enabled: enable its profile {profile!r}{optional}"
            else:
                continue
            raise ComposeError(f"{where}.{key}", message, at=f"{where}.{key}.{name}")


def _is_required(options: Any, where: str) -> bool:
    return as_bool(require_compose_map(options, where).get("required", True), f"{where}.required")


def _dependencies_with_links(service: Entry, compose: MergedComposeFiles, where: str) -> Entry:
    links = (link.partition(":")[0] for link in as_str_list(service["links"], f"{where}.links"))
    declared = parse_depends_on(service.get("depends_on"), f"{where}.depends_on")
    return {**{name: _LINK_DEPENDENCY for name in links if name in compose["services"]}, **declared}


def _deploy_with_restart_policy(service: Entry, where: str) -> Entry:
    """Return `deploy` with an explicit restart policy. Docker Compose does not restart containers by default.

    A service with a route is the exception, because its site must come back after a crash or a reboot.
    """
    deploy = with_compose_label(service, where)
    policy, restart = deploy.get("restart_policy"), service.get("restart")
    if isinstance(policy, dict):
        condition = _RESTART_CONDITIONS.get(as_str(policy.get("condition"), f"{where}.restart_policy.condition"))
        return {**deploy, "restart_policy": {**policy, "condition": condition}} if condition else deploy
    if policy is None and restart in (None, "", "no", False) and not str(deploy.get("mode")).endswith("-job"):
        comes_back = restart in (None, "") and _has_route(service, deploy, where)
        return {**deploy, "restart_policy": {"condition": "any" if comes_back else "none"}}
    return deploy


def _declares_no_restarts(service: Entry, normalized_deploy: Entry, where: str) -> bool:
    deploy = service.get("deploy") or {}
    if runtime_policy(as_labels(deploy.get("labels"), f"{where}.labels")).restarts_as_container:
        return False  # it comes from a revision, where the default is written out and a declared policy has `restart`

    is_declared = deploy.get("restart_policy") is not None
    return is_declared and normalized_deploy["restart_policy"] == {"condition": "none"} and not service.get("restart")


def _has_route(service: Entry, deploy: Entry, where: str) -> bool:
    extension = service.get(EXTENSION_KEY)
    if isinstance(extension, dict) and extension.get("web") and not is_web_disabled(extension["web"]):
        return True
    labels = {**as_labels(service.get("labels"), f"{where.removesuffix('.deploy')}.labels"), **deploy["labels"]}
    return any(name == WEB_LABEL or name.lower().startswith("traefik.http.routers.") for name in labels)
