"""The filters of GET /networks, for a node's networks and the cluster's alike."""

from __future__ import annotations

from common.filters import Filters
from common.model import NetworkInspect

FILTERS = ("dangling", "driver", "id", "label", "name", "scope", "type")
PRUNE_FILTERS = ("until", "label", "label!")
BUILTIN = ("bridge", "host", "none")


def is_wanted(network: NetworkInspect, filters: Filters, *, used: bool = False) -> bool:
    """`used`: by others than the containers that it shows."""
    builtin = network.name in BUILTIN and network.scope == "local"
    return (
        filters.match("name", network.name)
        and filters.match("id", network.id)
        and filters.exact("driver", network.driver)
        and filters.exact("scope", network.scope)
        and filters.exact("type", "builtin" if builtin else "custom")
        and filters.labels(network.labels)
        and filters.flag("dangling") in (None, not (builtin or used or network.containers))
    )
