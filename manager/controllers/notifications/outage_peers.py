"""Lets managers exchange their view of a store outage. These requests need no quorum."""

from __future__ import annotations

import asyncio

import msgspec

from common.errors import Forbidden, ShoalError
from common.identity.client import ManagerClient, RequestTimeout
from manager.context import Context

OUTAGE_PATH = "/shoal/v1/outage"
QUERY_TIMEOUT = RequestTimeout(5.0, connect=3.0)


class OutageReport(msgspec.Struct, frozen=True, kw_only=True):
    """Holds a manager's view.

    `sending` has the IDs of the receivers that it is about to alert, and `alerted` of those that have received the alert.
    """

    has_store: bool = False
    sending: frozenset[str] = frozenset()
    alerted: frozenset[str] = frozenset()


async def query_outage_reports(context: Context, client: ManagerClient) -> list[OutageReport]:
    """Return the reports of the other managers."""
    others = (member for member in context.group.members() if member.id != context.node_id and member.address)
    return await asyncio.gather(*(_query_manager(client, member.address) for member in others))


async def _query_manager(client: ManagerClient, address: str) -> OutageReport:
    try:
        return msgspec.json.decode(
            await client.call("GET", address, OUTAGE_PATH, limit=QUERY_TIMEOUT), type=OutageReport
        )
    except Forbidden:  # a manager denies access only after its store has confirmed that the caller was removed
        return OutageReport(has_store=True)
    except (ShoalError, msgspec.MsgspecError):  # it is unreachable
        return OutageReport()
