"""Provides the values that the view role must not see in commands: the cluster's, and those of this node's standalone containers."""

from __future__ import annotations

from collections.abc import Callable, Iterable

import msgspec
from aiohttp import web

from common.auth.command_redaction import StackValues, ValueReader, ValuesByStack
from common.protocol.users_api import PRIVATE_VALUES_PATH
from common.value_masking import select_secrets
from worker.engine.container.container import TASK_LABEL, Container
from worker.membership.manager_api import LocalManagerClient

VALUE_READER: web.RequestKey[ValueReader] = web.RequestKey("value_reader")  # for the handlers that stream to a user


class PrivateValueReader:
    def __init__(self, manager: LocalManagerClient, list_containers: Callable[[], Iterable[Container]]) -> None:
        self._manager = manager
        self._list_containers = list_containers

    async def read(self, stack: str = "") -> ValuesByStack:
        """Raises Unavailable, in which case the response must not be sent."""
        body = await self._manager.call("GET", PRIVATE_VALUES_PATH, stack=stack)
        values = msgspec.json.decode(body, type=dict[str, StackValues])
        if stack:
            return values

        standalone = (each for each in self._list_containers() if TASK_LABEL not in each.labels)
        own = (variable.partition("=")[2] for each in standalone for variable in each.config.env or ())
        outside = values.get("", StackValues())
        return values | {"": StackValues(outside.stored, select_secrets((*outside.environment, *own)))}
