"""Lists the compose keys that a cluster rejects or ignores, each with the reason shown to the user."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from common.compose.errors import ComposeError
from common.compose.names import StackContext

_WINDOWS = "it is for Windows only"
UNSUPPORTED_SERVICE_KEYS: Mapping[str, str] = {
    "cpu_count": _WINDOWS,
    "cpu_percent": _WINDOWS,
    "credential_spec": _WINDOWS,
    "models": "the cluster runs no language models by itself: write a service that does, and name its address in environment",
    "pre_start": "write a service of its own that ends, and wait for it by depends_on with service_completed_successfully",
    "provider": "the cluster starts no programs outside of containers: write a service",
    "storage_opt": "containers share their node's disk, without limits of their own",
    "use_api_socket": "the API's socket is the whole cluster's: bind it by volumes where a service really needs it",
    "volumes_from": "containers of other services may be on other nodes: name the volumes in both services",
}
UNSUPPORTED_TOP_KEYS: Mapping[str, str] = {"models": UNSUPPORTED_SERVICE_KEYS["models"]}
UNSUPPORTED_NETWORK_KEYS: Mapping[str, str] = {
    "link_local_ips": "the cluster's networks have no link-local addresses: choose ipv4_address or ipv6_address",
}
UNSUPPORTED_SECRET_KEYS: Mapping[str, str] = dict.fromkeys(
    ("driver", "driver_opts"), "secrets are kept by the managers themselves: use file, environment or external"
)
IGNORED_KEYS: Mapping[str, str] = {
    "build": "a deploy takes images that are there already",
    "cgroup_parent": "each node's setting cgroup-parent says where its containers' control groups lie",
    "develop": "a deploy follows no files, `shoal up --watch` does",
}


def reject_unsupported(entry: Mapping[str, Any], reasons: Mapping[str, str], where: str) -> None:
    """Raise ComposeError for the first unsupported key that is set."""
    for key, reason in reasons.items():
        if entry.get(key) not in (None, False, [], {}):
            raise ComposeError(f"{where}.{key}" if where else key, f"cannot be kept: {reason}")


def report_ignored_keys(service: Mapping[str, Any], names: StackContext, where: str) -> None:
    names.notes.extend(f"Ignoring {where}.{key}: {reason}" for key, reason in IGNORED_KEYS.items() if service.get(key))
