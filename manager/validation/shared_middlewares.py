"""Decides which definition of a Traefik middleware a service gets from other stacks.

A service finds a middleware in another stack only if neither has deploy users, who could otherwise read that stack's password hashes
or define its access control. The spec records where it was found. From then on, creating or removing users changes nothing: the
service follows the definitions that admins deploy there, and keeps its copy while there is none.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cached_property

from common.auth.caller import ADMIN, DEPLOY, Caller
from common.compose.names import STACK_LABEL
from common.model import Service, ServiceSpec, User
from common.traefik.shared_middlewares import (
    MiddlewareLabels,
    defined_middlewares,
    is_unambiguous,
    referenced_middlewares,
)
from common.web.service_routes import defined_traefik_middlewares
from manager.state.previews.previews import find_group_of_stack
from manager.store.base import StoreView


def stack_of(spec: ServiceSpec) -> str:
    return spec.labels.get(STACK_LABEL, "")


def record_middleware_roles(
    spec: ServiceSpec, old: ServiceSpec, identity: Caller, *, is_stack_deploy: bool
) -> dict[str, str]:
    """Return the role that last deployed each definition.

    A deploy user's definition becomes an admin's when an admin changes it or deploys it from a file, but not by being restored.
    """
    previous = defined_traefik_middlewares(old)
    roles = {}
    for name, labels in defined_traefik_middlewares(spec).items():
        stored_role = spec.middleware_roles.get(name)  # only a spec that derives from a stored one has it
        is_restored = stored_role == DEPLOY and not is_stack_deploy
        is_declared = is_stack_deploy and not stored_role and identity.role != DEPLOY
        if labels != previous.get(name):
            roles[name] = DEPLOY if identity.role == DEPLOY or is_restored else ADMIN
        elif name in old.middleware_roles:
            roles[name] = ADMIN if is_declared else old.middleware_roles[name]
    return roles


class SharedMiddlewareFinder:
    """Finds the definitions for one service. `sources` then holds the stacks that define each of them."""

    def __init__(self, view: StoreView, spec: ServiceSpec, current: Service | None, identity: Caller) -> None:
        self._view = view
        self._stack = stack_of(spec)
        self._current = current
        self._identity = identity
        self._chain_sources: dict[str, list[str]] = {}
        self.sources: dict[str, list[str]] = {}

    def find(self, name: str, candidates: Sequence[ServiceSpec]) -> list[MiddlewareLabels]:
        """Return the definitions to choose from. `candidates` are the services of other stacks that define `name`."""
        if find_group_of_stack(self._view, self._stack):
            return []  # a preview neither uses nor provides shared middlewares
        candidates = [spec for spec in candidates if not find_group_of_stack(self._view, stack_of(spec))]

        earlier = next((spec for spec in self._list_earlier_specs() if name in spec.middleware_sources), None)
        stacks = earlier.middleware_sources[name] if earlier else self._chain_sources.get(name, [])
        copy = defined_middlewares(earlier.traefik_middlewares).get(name) if earlier else None

        found = [spec for spec in candidates if stack_of(spec) in stacks and self._is_trusted(spec, name)]
        if not found and (stacks or not self._is_restricted):
            found = self._search(name, candidates, stacks, copy)

        definitions = _list_definitions(found, name)
        if found:
            stacks = sorted({stack_of(spec) for spec in found})
        elif copy:
            definitions = [copy]

        if stacks:
            self.sources[name] = stacks
        for labels in definitions:
            self._chain_sources |= dict.fromkeys(referenced_middlewares(labels), stacks)
        return definitions

    def _list_earlier_specs(self) -> Iterator[ServiceSpec]:
        """Yield the specs whose sources apply: the service's own, and those of its stack if it cannot search."""
        if self._current:
            yield self._current.spec
        if self._is_restricted:
            yield from (service.spec for service in self._view.find(Service, "stack", self._stack))
        if self._current and self._current.previous_spec:
            yield self._current.previous_spec

    def _search(
        self, name: str, candidates: Sequence[ServiceSpec], former_stacks: Sequence[str], copy: MiddlewareLabels | None
    ) -> list[ServiceSpec]:
        """Return the services without deploy users that define the middleware, if they agree on it."""
        found = [spec for spec in candidates if self._is_trusted(spec, name) and not self._is_delegated(spec)]
        definitions = _list_definitions(found, name)

        # A deploy user must not switch a route to a different definition by changing or removing the former one.
        has_untrusted_definition = any(stack_of(spec) in former_stacks for spec in candidates)
        if copy and (has_untrusted_definition or self._delegated_stacks.intersection(former_stacks)):
            definitions.append(copy)
        return found if is_unambiguous(definitions) else []

    def _is_trusted(self, spec: ServiceSpec, name: str) -> bool:
        if role := spec.middleware_roles.get(name):
            return role == ADMIN
        return not self._is_delegated(spec)  # 0.5.0 did not record the role

    def _is_delegated(self, spec: ServiceSpec) -> bool:
        return spec.confined or stack_of(spec) in self._delegated_stacks

    @property
    def _is_restricted(self) -> bool:
        return self._identity.role == DEPLOY or self._stack in self._delegated_stacks

    @cached_property
    def _delegated_stacks(self) -> set[str]:
        return {stack for user in self._view.all(User) for stack in user.spec.stacks}


def _list_definitions(specs: Sequence[ServiceSpec], name: str) -> list[MiddlewareLabels]:
    return [defined_traefik_middlewares(spec)[name] for spec in specs]
