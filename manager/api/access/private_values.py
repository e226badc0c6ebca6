"""Collects the values that are masked in responses, for this manager and for its daemon."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator, Mapping

import msgspec
from aiohttp import web

from common.api import http
from common.auth.caller import DEPLOY, current_caller
from common.auth.value_redaction import (
    OUTSIDE_STACKS,
    StackValues,
    ValuesByOwner,
    list_environment_values,
    merge_values,
)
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
        return http.json_response(await self.read(request.query.get("stack", "").split(",")))

    async def read(self, owners: Collection[str]) -> ValuesByOwner:
        """Implement ValueReader. A deploy user gets only their own stacks, because a mask would confirm a guessed value."""
        view = self._store.view()
        keys = {owner: _resolve_owner(view, owner) for owner in owners}
        sources = {key: _list_sources(view, key) for key in {*keys.values()}}
        is_complete = not all(sources.values())
        if is_complete:
            sources |= _list_all_sources(view)

        user = current_caller()
        if user.role == DEPLOY:
            is_complete = False
            sources = {key: own for key, own in sources.items() if user.has_stack(key)}

        values = await asyncio.to_thread(self._collect, sources, is_complete=is_complete)
        return {**values, **{owner: values[key] for owner, key in keys.items() if key in values}}

    def _collect(self, sources: Mapping[str, list[_Source]], *, is_complete: bool) -> ValuesByOwner:
        parts = {owner: [*map(self._read_cached, own)] for owner, own in sources.items() if own}
        if is_complete:
            ids = {source.id for own in sources.values() for source in own}
            self._cache = {id: entry for id, entry in self._cache.copy().items() if id in ids}
        return {owner: merge_values(own) for owner, own in parts.items()}

    def _read_cached(self, source: _Source) -> StackValues:
        version, values = self._cache.get(source.id, (None, StackValues()))
        if version != source.version.index:
            values = self._read_source(source)
            self._cache[source.id] = (source.version.index, values)
        return values

    def _read_source(self, source: _Source) -> StackValues:
        if isinstance(source, Service):
            versions = [source.spec, source.previous_spec, *source.past_templates.values()]
            environment = select_secrets(list_environment_values(msgspec.to_builtins(versions)))
            return StackValues(environment=environment, names=[*_list_names(source)])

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


def _list_names(service: Service) -> Iterator[str]:
    """Yield the names, the image and the addresses that every viewer of the service sees."""
    yield service.spec.name
    yield stack_name_of(service)
    for route in service.spec.web:
        yield from (route.host_path, f"http://{route.host_path}", f"https://{route.host_path}")
    if container := service.spec.task_template.container_spec:
        yield container.image.partition("@")[0]
        yield from (mount.source for mount in container.mounts if mount.type == "volume")


def _resolve_owner(view: StoreView, owner: str) -> str:
    """Replace the ID of a stack's service with the stack's name."""
    service = view.get(Service, owner)
    return (stack_name_of(service) if service else "") or owner


def _list_sources(view: StoreView, stack: str) -> list[_Source]:
    """Return the objects that hold a stack's values, or the service with this ID. They are immutable, so a thread can read them."""
    if stack == OUTSIDE_STACKS:
        return []
    if service := view.get(Service, stack):
        return [service]

    sources: list[_Source] = [*view.find(Service, "stack", stack), *view.find(Stack, "name", stack)]
    sources += view.find(StackVariables, "name", stack)
    if group := find_group_of_stack(view, stack):
        sources += view.find(StackVariables, "name", group.spec.name)
    return sources


def _list_all_sources(view: StoreView) -> dict[str, list[_Source]]:
    stacks = {*view.sizes(Service, "stack")}
    stacks |= {stack.spec.name for stack in view.all(Stack)}
    stacks |= {variables.spec.name for variables in view.all(StackVariables)}
    sources = {stack: _list_sources(view, stack) for stack in stacks}
    sources[OUTSIDE_STACKS] = [service for service in view.all(Service) if not stack_name_of(service)]
    return sources
