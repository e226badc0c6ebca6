"""Asks a manager which of this node's volumes or images the cluster still needs, so that a prune keeps them."""

from __future__ import annotations

import msgspec

from common.errors import Forbidden, NotFound, Unavailable
from common.protocol import references
from common.protocol.references import ImageNeed, ReferenceQuery
from worker.membership.manager_api import LocalManagerClient


async def fetch_referenced_names(manager: LocalManagerClient, query: ReferenceQuery) -> set[str]:
    """Return the names of the referenced candidates. Raises Unavailable if no manager answers the query."""
    if not query.candidates:
        return set()
    return msgspec.json.decode(await _send_query(manager, query), type=set[str])


async def fetch_image_needs(manager: LocalManagerClient, query: ReferenceQuery) -> dict[str, ImageNeed]:
    """Like `fetch_referenced_names`, but with the reason for each name. A reason that this version does not know is `UNKNOWN`."""
    if not query.candidates:
        return {}
    response = await _send_query(manager, msgspec.structs.replace(query, with_image_needs=True))
    needs = msgspec.json.decode(response, type=dict[str, str])
    known = {need.value: need for need in ImageNeed}
    return {name: known.get(need, ImageNeed.UNKNOWN) for name, need in needs.items()}


async def _send_query(manager: LocalManagerClient, query: ReferenceQuery) -> bytes:
    try:
        return await manager.call_any("POST", references.PATH, query)
    except (NotFound, Forbidden) as error:  # for example, this node was removed from the cluster
        raise Unavailable(error.message) from None
