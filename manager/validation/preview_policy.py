"""Confines a preview, whoever deploys it, as a deploy user who has only that stack.

`PreviewPolicy` tightens the deploy role's rules. It accepts references by name as well as by ID, so the same rules reject a spec in
admission and list the conflicts of a whole project (manager/stacks/preview_conflicts).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Any

from msgspec.structs import replace

from common.auth.caller import DEPLOY, Caller
from common.compose.names import LOCAL_NETWORKS, SHARED_LABEL, STACK_LABEL
from common.model import Config, ContainerSpec, Network, PreviewGroup, Secret, Service, ServiceSpec, Volume
from common.model.kinds import kind_noun
from common.model.policy import DeclaredField
from common.model.service import NetworkAttachmentConfig
from common.model.shared import Mount
from common.model.web import TLS_PASSTHROUGH
from common.previews import is_preview_hostname, preview_hostname
from common.traefik.shared_middlewares import defined_middlewares, is_traefik_enabled
from common.web.service_routes import explicit_web_routes, own_traefik_labels, referenced_traefik_middlewares
from manager.scheduling.allocator.networks import VNI_OPTION
from manager.state.lookup import find_object
from manager.state.previews.preview_routes import describe_route_conflict
from manager.state.previews.previews import find_group_of_stack
from manager.state.references import ReferenceReason, find_references, referencing_services
from manager.state.scoped_view import view_for_caller
from manager.state.services.network_names import hide_aliases
from manager.store.base import Change, PutObject, StoreView
from manager.validation.confinement_policy import ConfinementPolicy, PolicyViolation, Violation, with_label_routes
from manager.validation.hostname_claims import find_taken_hostname
from manager.validation.hostname_grants import is_hostname_granted, private_hostname_patterns
from manager.validation.shared_middlewares import stack_of

REFERENCED_KINDS: dict[str, type[Any]] = {  # by the name of the field that holds the reference
    "target": Network,
    "secret_id": Secret,
    "certificate": Secret,
    "basic_auth_secret": Secret,
    "client_ca": Secret,
    "config_id": Config,
    "errors": Config,
}
_NO_NETWORK = "none"


def find_preview_policy(
    view: StoreView, stack: str, identity: Caller, referenced_ids: Collection[str] = ()
) -> PreviewPolicy | None:
    """Return None unless the stack is a preview. `referenced_ids` are objects that the caller's service already uses."""
    group = find_group_of_stack(view, stack)
    return PreviewPolicy(view, group, stack, identity, referenced_ids) if group else None


def check_preview_objects(view: StoreView, changes: Iterable[Change], identity: Caller) -> None:
    """Raise PolicyViolation if the changes give a preview an object that it must not have. Admission checks its services."""
    for change in changes:
        after = change.object
        if not isinstance(change, PutObject) or not isinstance(after, Network | Secret | Config | Volume):
            continue
        kind: type[Any] = type(after)
        before = view.get(kind, after.id)
        if before:
            check_stays_in_stack(view, f"{kind_noun(kind)} {before.spec.name}", before.spec.labels, after.spec.labels)
        if before and before.spec.labels == after.spec.labels:
            continue

        if policy := find_preview_policy(view, after.spec.labels.get(STACK_LABEL, ""), identity):
            policy.reject(after, policy.object_violations(after))


def check_stays_in_stack(view: StoreView, subject: str, old_labels: dict[str, str], labels: dict[str, str]) -> None:
    """Raise PolicyViolation if the new labels move an object into or out of a preview."""
    stacks = (old_labels.get(STACK_LABEL, ""), labels.get(STACK_LABEL, ""))
    if stacks[0] == stacks[1]:
        return
    for stack in stacks:
        if find_group_of_stack(view, stack):
            raise PolicyViolation(f"{subject} cannot move into or out of preview {stack}: keep its label {STACK_LABEL}")


def middleware_violations(spec: ServiceSpec) -> Iterator[Violation]:
    """Yield the Traefik middlewares that the preview does not define.

    Only a whole project is rejected for them, because Docker's client creates services in any order. Until the preview defines
    a middleware, the routers that use it stay closed.
    """
    if not spec.traefik or not is_traefik_enabled(own_traefik_labels(spec)):
        return
    from common.traefik.labels import HTTPS_REDIRECT_NAME  # most clusters never need it

    defined = defined_middlewares(spec.traefik_middlewares | own_traefik_labels(spec))
    for name in sorted(referenced_traefik_middlewares(spec) - defined.keys()):
        if not HTTPS_REDIRECT_NAME.search(name):
            reason = f"is not allowed to use the Traefik middleware {name}, which the preview does not define"
            yield Violation("traefik_middlewares", name, reason)


class PreviewPolicy(ConfinementPolicy):
    def __init__(
        self, view: StoreView, group: PreviewGroup, stack: str, identity: Caller, referenced_ids: Collection[str]
    ) -> None:
        self.identity = Caller(identity.name, DEPLOY, (stack,))
        super().__init__(view, self.identity)
        self.group = group.spec
        self.stack = stack
        self._visible = view_for_caller(view, identity, referenced_ids)  # errors reveal nothing about other objects

    def confine(self, spec: ServiceSpec) -> ServiceSpec:
        """Mark the spec as confined, drop `hostnames_from`, and hide its aliases on the group's networks from other stacks."""
        networks = []
        for attachment in spec.task_template.networks or spec.networks:
            if self._is_group_network(attachment):
                networks.append(hide_aliases(spec, attachment, self.is_own_name))
            else:
                networks.append(attachment)
        template = replace(spec.task_template, networks=networks)
        spec = replace(spec, web=[replace(route, hostnames_from="") for route in spec.web])
        return replace(
            spec, confined=True, from_commit=False, task_template=template, networks=networks if spec.networks else []
        )

    def reject(self, object: Service | Network | Secret | Config | Volume, violations: Iterable[Violation]) -> None:
        """Raise PolicyViolation if there are violations."""
        if reasons := dict.fromkeys(violation.reason for violation in violations):
            raise self.violation_error(object, "; ".join(reasons))

    def spec_violations(self, spec: ServiceSpec) -> Iterator[Violation]:
        """Check all settings of a result of `confine`. Unchanged ones count too, because the group may have changed."""
        for reason in self._name_violations("the name", spec.name):
            yield Violation("name", spec.name, reason)
        yield from self.struct_violations(replace(with_label_routes(spec), networks=[]))

        for route in explicit_web_routes(spec):
            if conflict := describe_route_conflict(self.group, route):
                field = "tls" if route.tls == TLS_PASSTHROUGH else "users"
                yield Violation(field, route, f"cannot serve {route.host_path}: {conflict}")

        for port in spec.endpoint_spec.ports if spec.endpoint_spec else ():
            yield Violation("ports", port, f"is not allowed to publish port {port.published_port or port.target_port}")

        # A Traefik that reads the Docker socket merges or drops production's routers if a preview repeats their names.
        labels = own_traefik_labels(spec)
        if labels and is_traefik_enabled(labels) and (not spec.traefik or self._has_other_proxy()):
            yield Violation(
                "traefik", True, "is not allowed to have Traefik labels, which production's Traefik would read"
            )

        networks = spec.task_template.networks
        container = spec.task_template.container_spec or ContainerSpec()
        if not networks and not container.network_mode:
            yield Violation("target", "bridge", "is not allowed to use the node's network bridge")
        if container.hostname and any(map(self._is_group_network, networks)):  # it resolves like an alias
            reason = f"is not allowed to set the hostname {container.hostname} while it joins a network of the group"
            yield Violation("hostname", container.hostname, reason)

    def object_violations(self, object: Network | Secret | Config | Volume) -> Iterator[Violation]:
        for reason in self._name_violations("the name", object.spec.name):
            yield Violation("name", object.spec.name, reason)
        if SHARED_LABEL in object.spec.labels:
            yield Violation("labels", SHARED_LABEL, f"is not allowed to have the label {SHARED_LABEL}")
        if not isinstance(object, Network):
            return

        if object.spec.ingress:
            yield Violation("ingress", True, "is not allowed to be the ingress network")
        if VNI_OPTION in object.spec.options:
            yield Violation("options", VNI_OPTION, "is not allowed to set a VXLAN ID")
        for pool in object.spec.ipam.config if object.spec.ipam else ():
            if pool.subnet:
                yield Violation("ipam", pool, f"is not allowed to reserve the subnet {pool.subnet}")

    def is_listed(self, kind: type[Any], name: str) -> bool:
        names: dict[type[Any], list[str]] = {
            Network: self.group.networks,
            Secret: self.group.secrets,
            Config: self.group.configs,
        }
        return name in names[kind]

    def is_own_name(self, name: str) -> bool:
        return self._owners.owner_of_name(name) == self.stack

    def is_own_hostname(self, name: str) -> bool:
        is_private = is_hostname_granted(name, private_hostname_patterns([self.stack]))
        return is_private or is_preview_hostname(name, self.stack, self.group.domain)

    def _has_other_proxy(self) -> bool:
        """Return whether a service publishes the web ports, as Traefik does until a migration to Shoal's proxy is complete."""
        return any(self._view.find(Service, "port", port) for port in ("80/tcp", "443/tcp"))

    def _is_group_network(self, attachment: NetworkAttachmentConfig) -> bool:
        network = find_object(self._visible, Network, attachment.target)
        if network is None or self._owners.owner_of(network) == self.stack:
            return False
        return self.is_listed(Network, network.spec.name)

    def _reference_violations(self, field: DeclaredField, id: str) -> Iterator[str]:
        kind = REFERENCED_KINDS[field.name]
        target = find_object(self._visible, kind, id)
        if target is None:  # either the deploy creates it, or admission reports that it is missing
            name = id
            is_own = self.is_own_name(name)
        else:
            name = target.spec.name.removesuffix(f".{target.id}")  # its owner may have replaced its content
            is_own = self._owners.owner_of(target) == self.stack

        if kind is Network and name in LOCAL_NETWORKS:
            if name != _NO_NETWORK:
                yield f"is not allowed to use the node's network {name}"
        elif not is_own and not self.is_listed(kind, name):
            yield f"is not allowed to use {kind_noun(kind)} {name}, which the group does not list"

    def _attachment_violations(self, attachment: NetworkAttachmentConfig) -> Iterator[str]:
        if not self._is_group_network(attachment):
            return
        for address in filter(None, (attachment.ipv4_address, attachment.ipv6_address, attachment.mac_address)):
            yield f"is not allowed to reserve the address {address} on a network of the group"

    def _hostname_violations(self, name: str) -> Iterator[str]:
        if not self.is_own_hostname(name):
            main = preview_hostname(self.stack, self.group.domain)
            yield f"is not allowed to use the hostname {name} (expected {main} or NAME-{main})"
            return

        if served := find_taken_hostname(self._view, name, self.identity.has_stack, includes_wildcards=True):
            yield (
                f"is not allowed to use the hostname {name}, because another stack serves {served} "
                "(an admin can give the group a domain of its own)"
            )

    def _mount_violations(self, mount: Mount) -> Iterator[str]:
        yield from super()._mount_violations(mount)
        if mount.type == "volume" and self.is_own_name(mount.source):
            references = find_references(self._view, "volume", mount.source)
            stacks = {stack_of(service.spec) for service in referencing_services(references, ReferenceReason.SPEC)}
            if stacks and self.stack not in stacks:
                yield f"is not allowed to use volume {mount.source}, which another stack mounts"

    def _name_violations(self, noun: str, name: str) -> Iterator[str]:
        if not self.is_own_name(name):
            yield f"is not allowed to use {noun} {name} (expected {self.stack}_NAME)"

    def _describe_confinement(self) -> str:
        return f"stack {self.stack} is a preview of group {self.group.name}"
