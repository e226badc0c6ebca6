"""Resolves the names of secrets, configs and networks in a spec to the IDs that the API requires."""

from __future__ import annotations

from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.urls import object_path
from cli.service.collections import get_dotted_path
from cli.service.scalars import CONTAINER_SPEC


def resolve_spec_references(client: DaemonClient, spec: dict[str, Any]) -> None:
    """Fill in missing IDs, in place. Raises CliError if an object does not exist."""
    for kind in ("Secret", "Config"):
        missing = [r for r in get_dotted_path(spec, f"{CONTAINER_SPEC}.{kind}s") or [] if not r.get(f"{kind}ID")]
        if missing:
            _fill_ids(client, kind, missing)
    for network in get_dotted_path(spec, "TaskTemplate.Networks") or []:
        network["Target"] = resolve_network_id(client, network["Target"])


def _fill_ids(client: DaemonClient, kind: str, references: list[dict[str, Any]]) -> None:
    names = [reference[f"{kind}Name"] for reference in references]
    entries = client.get(f"/{kind.lower()}s", filters={"name": names})
    ids = {entry["Spec"]["Name"]: entry["ID"] for entry in entries}
    for reference in references:
        name = reference[f"{kind}Name"]
        if name not in ids:
            raise CliError(
                f"{kind.lower()} not found: {name}. Create it with `shoal {kind.lower()} create {name} FILE`"
            )
        reference[f"{kind}ID"] = ids[name]


def resolve_network_id(client: DaemonClient, name: str) -> str:
    """Return the ID of a swarm-scoped network. "host" and "bridge" represent each node's local network of that name."""
    return str(client.get(object_path("networks", name), scope="swarm")["Id"])
