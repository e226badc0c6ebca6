"""Collects the values that the view role must not see in commands, for this manager and for its daemon."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterator, Mapping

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
from manager.stacks.variables.variables import unseal_values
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
        self._cache: dict[str, tuple[int, StackValues]] = {}  # the version and values of each object, by ID

    def routes(self) -> list[web.RouteDef]:
        return [web.get(PRIVATE_VALUES_PATH, self._respond)]

    async def _respond(self, request: web.Request) -> web.Response:
        if current_caller().role == DEPLOY:  # the node redacts nothing on such a user's behalf
            raise Forbidden("the deploy role is not allowed to read other stacks' values")
        return http.json_response(await self.read(request.query.get("stack", "")))

    async def read(self, stack: str = "") -> ValuesByStack:
        """Return the values of one stack, or by default those of the whole cluster."""
        view = self._store.view()
        sources = _list_sources(view, stack)
        groups = {name: group.spec.name for name in sources if (group := find_group_of_stack(view, name))}
        return await asyncio.to_thread(self._collect, sources, groups, is_complete=not stack)

    def _collect(
        self, sources: Mapping[str, list[_Source]], groups: Mapping[str, str], *, is_complete: bool
    ) -> ValuesByStack:
        parts = {stack: [*map(self._read_cached, own)] for stack, own in sources.items()}
        if is_complete:
            ids = {source.id for own in sources.values() for source in own}
            self._cache = {id: entry for id, entry in self._cache.copy().items() if id in ids}

        merged = {}
        for stack, own in parts.items():
            inherited = parts.get(groups[stack], []) if stack in groups else []
            stored = select_secrets(value for part in (*own, *inherited) for value in part.stored)
            merged[stack] = StackValues(stored, select_secrets(value for part in own for value in part.environment))
        return merged

    def _read_cached(self, source: _Source) -> StackValues:
        version, values = self._cache.get(source.id, (None, StackValues()))
        if version != source.version.index:
            values = self._read_source(source)
            self._cache[source.id] = (source.version.index, values)
        return values

    def _read_source(self, source: _Source) -> StackValues:
        if isinstance(source, Service):
            versions = [source.spec, source.previous_spec, *source.past_templates.values()]
            return StackValues(environment=select_secrets(list_environment_values(msgspec.to_builtins(versions))))

        projects = [revision.project for revision in source.revisions] if isinstance(source, Stack) else []
        stored = (value for key, value in self._list_stored(source) if key != PREVIEW_HOST_VARIABLE)
        return StackValues(select_secrets(stored), select_secrets(list_environment_values(projects)))

    def _list_stored(self, source: Stack | StackVariables) -> Iterator[tuple[str, str]]:
        """Yield names and values. A value that has been replaced is still in the revisions, and possibly in running tasks."""
        if self._vault is None:
            return
        if isinstance(source, StackVariables):
            yield from unseal_values(source, self._vault).items()
            return
        for revision in source.revisions:
            for template in unseal_templates(source, revision, self._vault).values():
                yield from template.stored.items()


def _list_sources(view: StoreView, only_stack: str) -> Mapping[str, list[_Source]]:
    """Return the objects that hold values, by stack. They are immutable, so another thread can read them."""
    if only_stack:
        objects: list[_Source] = [*view.find(Service, "stack", only_stack), *view.find(Stack, "name", only_stack)]
        objects += view.find(StackVariables, "name", only_stack)
        if group := find_group_of_stack(view, only_stack):
            objects += view.find(StackVariables, "name", group.spec.name)
    else:
        objects = [*view.all(Service), *view.all(Stack), *view.all(StackVariables)]

    sources = defaultdict(list)
    for source in objects:
        sources[stack_name_of(source) if isinstance(source, Service) else source.spec.name].append(source)
    return sources


PRIVATE_VALUES: web.AppKey[PrivateValues] = web.AppKey("private_values", PrivateValues)
