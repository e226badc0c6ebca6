"""Finds the networks, volumes, secrets and configs that normalized services use."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from common.compose.attachments import joins_stack_networks
from common.compose.names import EXTENSION_KEY
from common.compose.web import find_route_references


def find_used_resources(services: Iterable[dict[str, Any]], section: str) -> set[str]:
    names = set()
    for service in services:
        default = ("default",) if section == "networks" and joins_stack_networks(service) else ()
        for entry in service.get(section) or default:
            names.add(str(entry.get("source", "") if isinstance(entry, dict) else entry).partition(":")[0])
        names.update(find_route_references((service.get(EXTENSION_KEY) or {}).get("web"), section))
    return names
