"""Holds the rules for the commits of a followed repository: those of the deploy role, plus any name that no other stack has."""

from __future__ import annotations

from collections.abc import Iterator

from common.auth.caller import DAEMON, Caller
from common.model import ContainerSpec, Node, PreviewGroup, Service, ServiceSpec
from common.web.service_routes import defined_traefik_middlewares
from manager.state.lookup import stack_name_of
from manager.state.overlay_view import committed_view
from manager.state.references import find_references
from manager.state.services.taken_names import has_other_stacks_prefix, is_generated_name, is_name_free_on_network
from manager.state.volumes.volumes import find_volume_placement
from manager.store.base import StoreView
from manager.validation.confinement_policy import ConfinementPolicy
from manager.validation.hostname_claims import find_listed_hostname, find_taken_hostname
from manager.validation.hostname_grants import is_hostname_granted, private_hostname_patterns
from manager.validation.traefik import PlannedMiddlewares, with_imported_middlewares


def create_policy(view: StoreView, identity: Caller) -> ConfinementPolicy:
    """Return the rules for a caller with the deploy role."""
    return CommitPolicy(view, identity) if identity.is_repository else ConfinementPolicy(view, identity)


class CommitPolicy(ConfinementPolicy):
    def __init__(self, view: StoreView, identity: Caller) -> None:
        super().__init__(view, identity)
        (self._stack,) = identity.stacks

    def file_violations(
        self, current: Service | None, spec: ServiceSpec, planned: PlannedMiddlewares | None
    ) -> Iterator[str]:
        """Check a commit's service even if it is unchanged, so that the first commit shows what the project needs."""
        yield from (violation.reason for violation in self.struct_violations(spec.task_template))
        yield from self._container_name_violations(current, spec)
        yield from self._middleware_violations(current, spec, planned)

    def _hostname_violations(self, name: str) -> Iterator[str]:
        """Require no grant. `claim_violations` protects the hostnames of other stacks."""
        return iter(())

    def describe_claim(self, name: str) -> str:
        declared = find_taken_hostname(self._view, name, self._caller.has_stack, includes_wildcards=True)
        if taken := declared or find_listed_hostname(self._view, name, self._caller.has_stack):
            return f"is not allowed to use the hostname {name}, because another stack serves {taken}"
        if self._is_reserved(name):
            return f"is not allowed to use the hostname {name}, which is reserved for another stack or for previews"
        return self._describe_login_claim(name)

    def _is_reserved(self, name: str) -> bool:
        if is_hostname_granted(name, private_hostname_patterns([self._stack])):
            return False
        if is_hostname_granted(name, private_hostname_patterns(self._owners.stacks)):
            return True
        return any(_may_be_preview_hostname(name, group.spec.domain) for group in self._view.all(PreviewGroup))

    def _dns_name_violations(self, noun: str, name: str) -> Iterator[str]:
        if has_other_stacks_prefix(self._view, self._stack, name):
            yield f"is not allowed to use {noun} {name}, which is reserved for another stack"

    def _container_name_violations(self, current: Service | None, spec: ServiceSpec) -> Iterator[str]:
        """Check the name where it is new. Unlike an alias, it cannot be private."""
        name = _container_name(spec)
        if not name or self._owners.owner_of_dns_name(name) == self._stack:
            return

        networks = _network_ids(spec)
        is_taken = False
        if current and _container_name(current.spec) == name:
            networks -= _network_ids(current.spec)
        else:
            others = (each.spec for each in self._view.all(Service) if stack_name_of(each) != self._stack)
            is_taken = any(_is_addressed_by(other, name) for other in others)

        if is_taken or not all(is_name_free_on_network(self._view, self._stack, name, id) for id in networks):
            yield f"is not allowed to use the container name {name}, which could receive another stack's connections"

    def _middleware_violations(
        self, current: Service | None, spec: ServiceSpec, planned: PlannedMiddlewares | None
    ) -> Iterator[str]:
        """Report shared middlewares. The deploy role would get closed routes, or leave other stacks with an outdated password."""
        as_admin = with_imported_middlewares(self._view, spec, current, DAEMON, planned)
        for name in sorted(as_admin.middleware_sources.keys() - spec.middleware_sources.keys()):
            yield f"is not allowed to use the Traefik middleware {name} of another stack"
        for name in defined_traefik_middlewares(spec):
            users = self._view.find(Service, "uses_middleware", name)
            if any(self._stack in user.spec.middleware_sources.get(name, ()) for user in users):
                yield f"is not allowed to define the Traefik middleware {name}, which another stack uses"

    def _volume_violations(self, name: str) -> Iterator[str]:
        if self._owners.owner_of_name(name) != self._stack and not self._is_volume_available(name):
            yield f"is not allowed to use volume {name}, which may have the data of another stack or container"

    def _is_volume_available(self, name: str) -> bool:
        """Return whether a volume without the stack's prefix is new, or the stack has it already."""
        if has_other_stacks_prefix(self._view, self._stack, name):
            return False

        view = committed_view(self._view)
        references = find_references(view, "volume", name)
        if any(reference.is_active and reference.stack == self._stack for reference in references):
            return True
        if references:
            return all(reference.stack == self._stack for reference in references)
        return not (find_volume_placement(view, name) or any(_may_have_volume(node, name) for node in view.all(Node)))


def _may_have_volume(node: Node, name: str) -> bool:
    volumes = node.description.volumes
    if volumes is None:  # it has too many, unless it has never connected
        return bool(node.description.engine.engine_version)
    return name in volumes


def _may_be_preview_hostname(name: str, domain: str) -> bool:
    """Match NUMBER.DOMAIN, NAME-NUMBER.DOMAIN, their subdomains, and the wildcard for them."""
    if not name.endswith(f".{domain}"):
        return False
    label = name.removesuffix(f".{domain}").rpartition(".")[2]
    return label == "*" or label.rpartition("-")[2].isdecimal()


def _is_addressed_by(spec: ServiceSpec, name: str) -> bool:
    """Return whether commands such as `docker exec` find the service or one of its containers by this name."""
    return name.lower() in (spec.name.lower(), _container_name(spec).lower()) or is_generated_name(spec, name)


def _container_name(spec: ServiceSpec) -> str:
    return (spec.task_template.container_spec or ContainerSpec()).container_name


def _network_ids(spec: ServiceSpec) -> set[str]:
    return {attachment.target for attachment in spec.task_template.networks}
