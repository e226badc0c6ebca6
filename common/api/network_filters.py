"""Applies the filters of GET /networks to both local and cluster networks."""

from __future__ import annotations

from common.api.filters import QueryFilters
from common.model import NetworkInspect

NETWORK_FILTERS = ("dangling", "driver", "id", "label", "name", "scope", "type")
PRUNE_FILTERS = ("until", "label", "label!")
BUILTIN_NETWORKS = ("bridge", "host", "none")


def matches_network_filters(network: NetworkInspect, filters: QueryFilters, *, used: bool = False) -> bool:
    """Return whether the network passes the filters. `used` marks it as in use even if it lists no containers."""
    builtin = network.name in BUILTIN_NETWORKS and network.scope == "local"
    return (
        filters.matches_regex("name", network.name)
        and filters.matches_regex("id", network.id)
        and filters.matches_exact("driver", network.driver)
        and filters.matches_exact("scope", network.scope)
        and filters.matches_exact("type", "builtin" if builtin else "custom")
        and filters.matches_labels(network.labels)
        and filters.bool_value("dangling") in (None, not (builtin or used or network.containers))
    )
