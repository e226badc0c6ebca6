"""Lists the compose keys that a cluster rejects or ignores, each with the reason shown to the user."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from common.compose.errors import ComposeError
from common.compose.names import StackContext, is_compose_mode

_WINDOWS = "it applies only to Windows containers"
UNSUPPORTED_SERVICE_KEYS: Mapping[str, str] = {
    "cpu_count": _WINDOWS,
    "cpu_percent": _WINDOWS,
    "credential_spec": _WINDOWS,
    "models": "run the model server as a service and pass its address in environment",
    "pre_start": "only compose projects have these hooks, so deploy the file with `shoal up`",
    "provider": "the cluster runs only containers, so define a regular service instead",
    "storage_opt": "containers share the node's disk without per-container limits",
    "use_api_socket": "the API socket controls the whole cluster; bind-mount it under volumes if the service needs it",
    "volumes_from": "other services may run on different nodes; list the volumes in both services",
}
UNSUPPORTED_TOP_KEYS: Mapping[str, str] = {"models": UNSUPPORTED_SERVICE_KEYS["models"]}
UNSUPPORTED_BUILD_KEYS: Mapping[str, str] = {
    **dict.fromkeys(
        ("entitlements", "privileged"), "build steps get no extra privileges, and `network` needs no entitlement"
    ),
    "isolation": _WINDOWS,
}
UNSUPPORTED_NETWORK_KEYS: Mapping[str, str] = {
    "link_local_ips": "cluster networks have no link-local addresses; use ipv4_address or ipv6_address",
}
UNSUPPORTED_SECRET_KEYS: Mapping[str, str] = dict.fromkeys(
    ("driver", "driver_opts"), "managers store all secrets; use file, environment or external"
)
IGNORED_KEYS: Mapping[str, str] = {
    "build": "deploying a stack does not build images",
    "cgroup_parent": "each node's cgroup-parent setting determines the parent cgroup",
    "develop": "use `shoal up --watch` to watch files",
}


def reject_unsupported_keys(entry: Mapping[str, Any], reasons: Mapping[str, str], where: str) -> None:
    """Raise ComposeError for the first unsupported key that is set."""
    for key, reason in reasons.items():
        if entry.get(key) not in (None, False, [], {}):
            raise ComposeError(f"{where}.{key}" if where else key, f"not supported: {reason}")


def reject_unsupported_service_keys(service: Mapping[str, Any], where: str) -> None:
    """In a compose project, admission decides on `volumes_from`, which a development node accepts."""
    checked = {**service, "volumes_from": None} if is_compose_mode(service) else service
    reject_unsupported_keys(checked, UNSUPPORTED_SERVICE_KEYS, where)


def report_ignored_keys(service: Mapping[str, Any], names: StackContext, where: str) -> None:
    names.notes.extend(f"Ignoring {where}.{key}: {reason}" for key, reason in IGNORED_KEYS.items() if service.get(key))
