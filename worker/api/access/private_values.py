"""Provides the values that are masked in responses: the cluster's, and those of this node's standalone containers."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable
from typing import Any

import msgspec

from common.auth.value_redaction import (
    OUTSIDE_STACKS,
    StackValues,
    ValuesByOwner,
    find_failure_summaries,
    mask_texts,
    merge_values,
)
from common.container_output import omit_container_output
from common.errors import Unavailable
from common.protocol.users_api import PRIVATE_VALUES_PATH
from worker.engine.container.container import TASK_LABEL, Container
from worker.membership.manager_api import LocalManagerClient


class PrivateValueReader:
    def __init__(self, manager: LocalManagerClient, list_containers: Callable[[], Iterable[Container]]) -> None:
        self._manager = manager
        self._list_containers = list_containers

    async def read(self, owners: Collection[str]) -> ValuesByOwner:
        """Implement ValueReader. Raises Unavailable, in which case the response must not be sent."""
        body = await self._manager.call("GET", PRIVATE_VALUES_PATH, stack=",".join(owners))
        values = msgspec.json.decode(body, type=dict[str, StackValues])
        if OUTSIDE_STACKS not in owners:
            return values

        standalone = (each for each in self._list_containers() if TASK_LABEL not in each.labels)
        own = [variable.partition("=")[2] for each in standalone for variable in each.config.env or ()]
        values[OUTSIDE_STACKS] = merge_values([values.get(OUTSIDE_STACKS, StackValues()), StackValues(environment=own)])
        return values


async def mask_failures(message: dict[str, Any], manager: LocalManagerClient) -> dict[str, Any]:
    """Mask the failure summaries in a message that passes no manager, in place. Without the values, omit what they quote."""
    texts = [*find_failure_summaries(message)]
    if not texts:
        return message

    try:
        values = await PrivateValueReader(manager, tuple).read([OUTSIDE_STACKS])
    except Unavailable:
        for text in texts:
            text.parent[text.key] = omit_container_output(text.parent[text.key])
    else:
        await asyncio.to_thread(mask_texts, texts, values)
    return message
