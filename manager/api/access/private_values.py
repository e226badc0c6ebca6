"""Collects the values that the view role must not see in commands, for this manager and for its daemon."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterator

import msgspec
from aiohttp import web

from common.api import http
from common.auth.caller import DEPLOY, current_caller
from common.auth.command_redaction import StackValues, ValuesByStack, list_environment_values
from common.errors import Forbidden
from common.model import Service, Stack, StackVariables
from common.previews import PREVIEW_HOST_VARIABLE
from common.protocol.users_api import PRIVATE_VALUES_PATH
from common.value_masking import select_secrets
from manager.stacks.revisions import unseal_templates
from manager.stacks.variables.variables import read_stored_variables
from manager.state.lookup import stack_name_of
from manager.state.previews.previews import find_group_of_stack
from manager.state.vault import Vault
from manager.store.base import Store, StoreView

_Source = Service | Stack | StackVariables


class PrivateValues:
    """Reads each object again only after it has changed. Without a `vault`, it finds no stored values."""

    def __init__(self, store: Store, vault: Vault | None) -> None:
        self._store = store
        self._vault = vault
        self._cache: dict[tuple[str, int], StackValues] = {}  # by the object's ID and version

    def routes(self) -> list[web.RouteDef]:
        return [web.get(PRIVATE_VALUES_PATH, self._respond)]

    async def _respond(self, _: web.Request) -> web.Response:
        if current_caller().role == DEPLOY:  # the node redacts nothing on such a user's behalf
            raise Forbidden("the deploy role is not allowed to read other stacks' values")
        return http.json_response(await self.read())

    async def read(self) -> ValuesByStack:
        return await asyncio.to_thread(self._collect, self._store.frozen_view())

    def _collect(self, view: StoreView) -> ValuesByStack:
        sources: list[_Source] = [*view.all(Service), *view.all(Stack), *view.all(StackVariables)]
        cache = {}
        parts = defaultdict(list)
        for source in sources:
            key = (source.id, source.version.index)
            cache[key] = self._cache.get(key) or self._read_source(view, source)
            parts[stack_name_of(source) if isinstance(source, Service) else source.spec.name].append(cache[key])
        self._cache = cache

        merged = {}
        for stack, own in parts.items():
            group = find_group_of_stack(view, stack)
            inherited = parts.get(group.spec.name, []) if group else []
            stored = select_secrets(value for part in (*own, *inherited) for value in part.stored)
            merged[stack] = StackValues(stored, select_secrets(value for part in own for value in part.environment))
        return merged

    def _read_source(self, view: StoreView, source: _Source) -> StackValues:
        if isinstance(source, Service):
            versions = [source.spec, source.previous_spec, *source.past_templates.values()]
            return StackValues(environment=select_secrets(list_environment_values(msgspec.to_builtins(versions))))

        projects = [revision.project for revision in source.revisions] if isinstance(source, Stack) else []
        stored = (value for key, value in self._list_stored(view, source) if key != PREVIEW_HOST_VARIABLE)
        return StackValues(select_secrets(stored), select_secrets(list_environment_values(projects)))

    def _list_stored(self, view: StoreView, source: Stack | StackVariables) -> Iterator[tuple[str, str]]:
        """Yield names and values. A value that has been replaced is still in the revisions, and possibly in running tasks."""
        if self._vault is None:
            return
        if isinstance(source, StackVariables):
            yield from read_stored_variables(view, source.spec.name, self._vault).items()
            return
        for revision in source.revisions:
            for template in unseal_templates(source, revision, self._vault).values():
                yield from template.stored.items()


PRIVATE_VALUES: web.AppKey[PrivateValues] = web.AppKey("private_values", PrivateValues)
