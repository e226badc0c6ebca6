"""Defines the labels that describe how clients reach a cluster's nodes."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Mapping
from typing import Any

SSH_ADDRESS_LABEL = "shoal.ssh-address"  # on a node: the SSH address with which it was added, possibly an alias
SSH_RESOLVED_LABEL = "shoal.ssh-resolved"  # on a node: the same as USER@HOST[:PORT], without an alias
API_HOST_LABEL = "shoal.api.host"  # on a node: its hostname or address for clients of the TCP API
API_PORT_LABEL = "shoal.api.port"  # on the cluster: all managers serve the TCP API on this port
DEFAULT_API_PORT = 2376
REMOTE_ACCESS_PATH = "/shoal/v1/cluster/api"
_HOST = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9.-]{0,252}|[0-9a-fA-F]*:[0-9a-fA-F]*:[0-9a-fA-F:.]*")


def parse_api_port(cluster_labels: Mapping[str, str]) -> int:
    """Return the port of the TCP API, or 0 if it is disabled or invalid."""
    text = cluster_labels.get(API_PORT_LABEL, "")
    return int(text) if re.fullmatch("[0-9]{1,5}", text) and int(text) < 65536 else 0


def choose_api_port(swarm_spec: Mapping[str, Any], requested: int | None = None) -> int:
    """Return the port on which to enable the TCP API: the requested one, the current one or the default."""
    if requested is not None:
        return requested
    return parse_api_port(swarm_spec.get("Labels") or {}) or DEFAULT_API_PORT


def with_api_port(swarm_spec: Mapping[str, Any], port: int | None) -> dict[str, Any]:
    """Return the body of POST /swarm/update that enables the TCP API on `port`, or disables it for None."""
    labels = dict(swarm_spec.get("Labels") or {})
    if port is None:
        labels.pop(API_PORT_LABEL, None)
    else:
        labels[API_PORT_LABEL] = str(port)
    return {**swarm_spec, "Labels": labels}


def is_valid_api_host(host: str) -> bool:
    return bool(_HOST.fullmatch(host))


def find_api_host(node_labels: Mapping[str, str], manager_address: str) -> str:
    """Return the host at which clients reach a manager. `manager_address` comes last, because it is often private."""
    candidates = [node_labels.get(API_HOST_LABEL, ""), extract_host(node_labels.get(SSH_RESOLVED_LABEL, ""))]
    typed_host = extract_host(node_labels.get(SSH_ADDRESS_LABEL, ""))
    if is_ip_address(typed_host):  # earlier releases recorded only this label, in which a name may be an alias
        candidates.append(typed_host)
    return next(filter(is_valid_api_host, candidates), extract_host(manager_address))


def is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def extract_host(address: str) -> str:
    """Return the host of "[USER@]HOST[:PORT]", without the brackets of an IPv6 address."""
    return re.sub(r":[0-9]+$", "", address.rpartition("@")[2]).strip("[]")


def format_api_url(host: str, port: int) -> str:
    return f"tcp://[{host}]:{port}" if ":" in host else f"tcp://{host}:{port}"
