"""Names of secrets, configs and networks in a spec become the ids that the API wants."""

from __future__ import annotations

from typing import Any

from cli.api.client import Client
from cli.api.errors import CliError
from cli.api.urls import object_path
from cli.service.collections import get_path
from cli.service.scalars import CONTAINER_SPEC


def resolve_references(client: Client, spec: dict[str, Any]) -> None:
    """Fill in missing ids, in place. Raises CliError naming what does not exist."""
    for kind in ("Secret", "Config"):
        missing = [r for r in get_path(spec, f"{CONTAINER_SPEC}.{kind}s") or [] if not r.get(f"{kind}ID")]
        if missing:
            _fill_ids(client, kind, missing)
    for network in get_path(spec, "TaskTemplate.Networks") or []:
        network["Target"] = resolve_network_id(client, network["Target"])


def _fill_ids(client: Client, kind: str, references: list[dict[str, Any]]) -> None:
    names = [reference[f"{kind}Name"] for reference in references]
    found = client.get(f"/{kind.lower()}s", filters={"name": names})
    ids = {entry["Spec"]["Name"]: entry["ID"] for entry in found}
    for reference in references:
        name = reference[f"{kind}Name"]
        if name not in ids:
            raise CliError(f"{kind.lower()} not found: {name}. Create it by `shoal {kind.lower()} create {name} FILE`")
        reference[f"{kind}ID"] = ids[name]


def resolve_network_id(client: Client, name: str) -> str:
    """Of a network of the cluster: its host and bridge stand for those that every node has of its own."""
    return str(client.get(object_path("networks", name), scope="swarm")["Id"])
