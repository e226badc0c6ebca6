"""Asks a manager which of this node's volumes or images the cluster still needs, so that a prune keeps them."""

from __future__ import annotations

import msgspec

from common.errors import Forbidden, NotFound
from common.protocol import references
from common.protocol.references import ReferenceQuery
from worker.membership.manager_api import LocalManagerClient


async def fetch_referenced_names(manager: LocalManagerClient, query: ReferenceQuery) -> set[str] | None:
    """Return the names of the referenced candidates, or None if the managers run a version before 0.2.0. Raises Unavailable."""
    if not query.candidates:
        return set()
    try:
        response = await manager.call_any("POST", references.PATH, query)
    except (NotFound, Forbidden):
        return None
    return msgspec.json.decode(response, type=set[str])
