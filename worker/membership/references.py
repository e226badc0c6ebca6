"""Asks a manager which of this node's volumes or images the cluster still needs, so that a prune keeps them."""

from __future__ import annotations

import msgspec

from common.errors import Forbidden, NotFound, Unavailable
from common.protocol import references
from common.protocol.references import ReferenceQuery
from worker.membership.manager_api import LocalManagerClient


async def fetch_referenced_names(manager: LocalManagerClient, query: ReferenceQuery) -> set[str]:
    """Return the names of the referenced candidates. Raises Unavailable if no manager answers the query."""
    if not query.candidates:
        return set()
    try:
        response = await manager.call_any("POST", references.PATH, query)
    except (NotFound, Forbidden) as error:  # for example, this node was removed from the cluster
        raise Unavailable(error.message) from None
    return msgspec.json.decode(response, type=set[str])
