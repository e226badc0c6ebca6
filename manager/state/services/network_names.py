"""Decides which names of a service the other stacks on a shared network resolve. Its own stack resolves all of them.

A service declares its compose name, its aliases and its hostname. The first rule that applies decides for each:

1. A name that starts with `STACK_` is published. So is the generated `STACK-SERVICE-1`, unless a deploy user's equals another stack's.
2. A name that the stored spec publishes stays published for as long as it is declared, whoever deploys.
3. An admin publishes a name by deploying files that declare it, or by adding it with `service create`, `service update` or the editor.
   An admin's rollback publishes the names that its revision published (manager/stacks/deploys/published_names.py).
   A confined commit publishes the names that no other stack has (taken_names.py).
4. Otherwise, a name that the stack has stays as it is, even if it moves to another of its services.
5. A deploy user's new name is private. An automatic rollback adds no new names, because it restores a version that still runs.
6. Versions before 0.8.0 published a deploy user's hostname. It stays published unless another stack has that name.

Admission records the result in each attachment, and endpoints only read it, so a change restarts no task. The deploy role's
`container_name` is always published, so admission restricts it. A preview is a deploy user's stack whoever deploys it,
and has only rules 1 and 5.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from enum import Enum, auto
from functools import cached_property

from msgspec.structs import replace

from common.auth.caller import DEPLOY, Caller
from common.compose.names import STACK_LABEL
from common.compose.service_names import compose_service_key
from common.model import ContainerSpec, Network, Service, ServiceSpec, TaskSpec
from common.model.service import PRIVATE_SCOPE, PUBLISHED_SCOPE, UNLESS_TAKEN_SCOPE, NetworkAttachmentConfig
from common.one_off import ONE_OFF_LABEL
from manager.state.lookup import stack_name_of
from manager.state.overlay_view import committed_view
from manager.state.scoped_view import StackOwnership, is_shared_across_stacks
from manager.state.services.taken_names import is_name_free_on_network
from manager.state.tasks.specs import is_same_task_template
from manager.store.base import StoreView
from manager.store.indices import generated_name_prefix, numbered_name_key, numbered_name_keys

_SERVICE_NAME_ACTION = re.compile(r"^\{\{ *\.(Service|Task)\.Name *\}\}")
_TASK_PREFIX = re.compile(r"^(tasks|\d+)\.")


class SpecOrigin(Enum):
    """Describes the operation that submits a spec."""

    FILES = auto()  # a deploy of compose files or of a commit
    REQUEST = auto()  # `service create` or `service update`
    HISTORY = auto()  # a rollback, a change of variables, or an edit of a revision
    DEPLOYED = auto()  # a version that already runs


def assign_name_scopes(
    view: StoreView, spec: ServiceSpec, old: ServiceSpec, identity: Caller, origin: SpecOrigin
) -> ServiceSpec:
    """Return `spec` with the scope of each name recorded, and marked as confined if a deploy user changes its template."""
    rule = _NameRule(view, spec, old, identity, origin)
    is_user = identity.role == DEPLOY
    changed = rule.apply(confined=is_user or spec.confined)
    changed = replace(changed, from_commit=identity.is_repository if is_user else spec.confined and spec.from_commit)
    if not is_user and (origin is SpecOrigin.FILES or is_same_task_template(changed.task_template, old.task_template)):
        return changed

    unchanged = replace(rule.apply(confined=old.confined), from_commit=old.from_commit)
    return unchanged if is_same_task_template(unchanged.task_template, old.task_template) else changed


class _NameRule:
    def __init__(
        self, view: StoreView, spec: ServiceSpec, old: ServiceSpec, identity: Caller, origin: SpecOrigin
    ) -> None:
        self._view = view
        self._spec = spec
        self._old = old
        self._identity = identity
        self._origin = origin
        self._key = compose_service_key(spec.name, spec.labels)
        self._owners = StackOwnership(view, (*identity.stacks, spec.labels.get(STACK_LABEL, "")))

    def apply(self, *, confined: bool) -> ServiceSpec:
        networks = []
        for attachment in self._spec.task_template.networks:
            if _is_shared(self._view, attachment.target):
                attachment = self._with_alias_scopes(attachment, confined=confined)
                networks.append(
                    replace(attachment, hostname_scope=self._record_hostname(attachment, confined=confined))
                )
            else:
                networks.append(replace(attachment, hostname_scope=""))

        template = replace(self._spec.task_template, networks=networks)
        legacy_networks = networks if self._spec.networks else []
        return replace(self._spec, confined=confined, task_template=template, networks=legacy_networks)

    def _with_alias_scopes(self, attachment: NetworkAttachmentConfig, *, confined: bool) -> NetworkAttachmentConfig:
        if self._identity.role != DEPLOY and self._origin is SpecOrigin.REQUEST:
            return attachment

        network_id = attachment.target
        published = [
            name for name in attachment.aliases if self._decide(network_id, name, PUBLISHED_SCOPE) == PUBLISHED_SCOPE
        ]
        if self._origin in (SpecOrigin.HISTORY, SpecOrigin.DEPLOYED):
            restored = list_private_aliases(self._spec, attachment)
            published += [name for name in restored if self._decide(network_id, name, PRIVATE_SCOPE) == PUBLISHED_SCOPE]

        private = [name for name in (*attachment.stack_aliases, *attachment.aliases) if name not in published]
        if confined:
            private = [name for name in private if name != self._key]  # see `list_private_aliases`
        return replace(attachment, aliases=published, stack_aliases=[*dict.fromkeys(private)])

    def _record_hostname(self, attachment: NetworkAttachmentConfig, *, confined: bool) -> str:
        """Return the value to store. It stays empty while that means the same, so that an unchanged spec stays equal."""
        hostname = _hostname(self._spec.task_template)
        if not hostname:
            return ""

        submitted = attachment.hostname_scope or _default_scope(confined=self._spec.confined)
        scope = self._decide(
            attachment.target, hostname, PUBLISHED_SCOPE if self._origin is SpecOrigin.REQUEST else submitted
        )
        if scope == PUBLISHED_SCOPE and confined and "Label" in hostname and "{{" in hostname:
            scope = UNLESS_TAKEN_SCOPE  # the user's labels choose the name

        previous = _find_attachment(self._old.task_template, attachment.target)
        if previous and _hostname(self._old.task_template) == hostname:
            was_default = not previous.hostname_scope and scope == _default_scope(confined=self._old.confined)
            if not was_default:
                return scope
        return "" if scope == _default_scope(confined=confined) else scope

    def _decide(self, network_id: str, name: str, submitted: str) -> str:
        """Return the scope of a declared name. `submitted` is the scope that it has in the submitted spec."""
        is_admin = self._identity.role != DEPLOY
        stored = _read_scopes(self._old, network_id).get(name.lower())
        if is_admin and self._origin is SpecOrigin.FILES:
            return PUBLISHED_SCOPE
        if self._is_free_name_of_commit(network_id, name):
            return PUBLISHED_SCOPE
        if self._is_own_name(name):
            return stored if stored == UNLESS_TAKEN_SCOPE else PUBLISHED_SCOPE  # no other stack can take it
        if stored:
            return stored
        if self._origin is SpecOrigin.DEPLOYED or (is_admin and self._origin is SpecOrigin.REQUEST):
            return submitted
        return self._find_scope_in_stack(network_id, name) or (submitted if is_admin else PRIVATE_SCOPE)

    def _is_free_name_of_commit(self, network_id: str, name: str) -> bool:
        if not self._identity.is_repository or self._origin is not SpecOrigin.FILES:
            return False
        return is_name_free_on_network(self._view, self._spec.labels.get(STACK_LABEL, ""), name, network_id)

    def _is_own_name(self, name: str) -> bool:
        name = _SERVICE_NAME_ACTION.sub(lambda _: f"{self._spec.name}{{{{", name)
        stacks = (*self._identity.stacks, self._spec.labels.get(STACK_LABEL))
        owner = self._owners.owner_of_dns_name(name)
        return bool(owner) and owner in stacks

    def _find_scope_in_stack(self, network_id: str, name: str) -> str:
        scopes = {_read_scopes(spec, network_id).get(name.lower()) for spec in self._stored_stack}
        return next((scope for scope in (PUBLISHED_SCOPE, UNLESS_TAKEN_SCOPE, PRIVATE_SCOPE) if scope in scopes), "")

    @cached_property
    def _stored_stack(self) -> list[ServiceSpec]:
        """Return the stack's specs from before this deploy, which may have removed a renamed service."""
        services = committed_view(self._view).find(Service, "stack", self._spec.labels.get(STACK_LABEL, ""))
        return [each.spec for each in services if ONE_OFF_LABEL not in each.spec.labels and not each.pending_delete]


def hide_aliases(
    spec: ServiceSpec, attachment: NetworkAttachmentConfig, is_own_name: Callable[[str], bool]
) -> NetworkAttachmentConfig:
    """Apply rules 1 and 5 to a preview's attachment."""
    key = compose_service_key(spec.name, spec.labels)
    aliases = [alias for alias in attachment.aliases if alias != key]  # see `list_private_aliases`
    private = dict.fromkeys([*attachment.stack_aliases, *(alias for alias in aliases if not is_own_name(alias))])
    published = [alias for alias in aliases if alias not in private]
    return replace(attachment, aliases=published, stack_aliases=[*private])


def list_private_aliases(spec: ServiceSpec, attachment: NetworkAttachmentConfig) -> list[str]:
    """Return the aliases that only the service's own stack resolves. A confined spec does not store its compose name among them."""
    names = [*attachment.stack_aliases]
    if spec.confined and ONE_OFF_LABEL not in spec.labels and not attachment.omits_service_name:
        names.append(compose_service_key(spec.name, spec.labels))
    return [name for name in dict.fromkeys(names) if name != spec.name and name not in attachment.aliases]


def list_published_names(spec: ServiceSpec, network_id: str) -> list[str]:
    """Return in lowercase the declared names that an admitted spec publishes on a shared network."""
    return [name for name, scope in _read_scopes(spec, network_id).items() if scope == PUBLISHED_SCOPE]


def has_private_names(spec: ServiceSpec) -> bool:
    """Return whether a deploy user has chosen names that no admin has published since."""
    return (
        spec.confined
        or any(each.stack_aliases for each in spec.task_template.networks)
        or has_private_hostname(spec.task_template)
    )


def has_private_hostname(template: TaskSpec) -> bool:
    """Return whether admission has recorded that some network does not always publish the hostname."""
    return any(each.hostname_scope in (PRIVATE_SCOPE, UNLESS_TAKEN_SCOPE) for each in template.networks)


def list_new_private_names(view: StoreView, spec: ServiceSpec, old: ServiceSpec) -> Iterator[tuple[Network, list[str]]]:
    """Yield each shared network on which the admitted `spec` has private names that `old` lacks."""
    for attachment in spec.task_template.networks:
        network = view.get(Network, attachment.target)
        if network is None or not is_shared_across_stacks(network):
            continue
        before = _read_scopes(old, network.id)
        after = _read_scopes(spec, network.id)
        if names := [name for name, scope in after.items() if scope == PRIVATE_SCOPE and name not in before]:
            yield network, names


def without_name_scopes(spec: ServiceSpec) -> ServiceSpec:
    """Return a form of an admitted spec that is the same whichever of its names are published."""
    networks = []
    for attachment in spec.task_template.networks:
        names = sorted({*attachment.aliases, *list_private_aliases(spec, attachment)})
        networks.append(replace(attachment, aliases=names, stack_aliases=[], hostname_scope=""))
    return replace(
        spec, confined=False, from_commit=False, task_template=replace(spec.task_template, networks=networks)
    )


def is_hostname_published(view: StoreView, service: Service, template: TaskSpec, network_id: str, name: str) -> bool:
    """Return whether other stacks resolve `name`, which is the hostname of a task with this version of the service's template."""
    attachment = _find_attachment(template, network_id)
    network = view.get(Network, network_id)
    if not (attachment and _hostname(template) and network and is_shared_across_stacks(network)):
        return True

    scope = attachment.hostname_scope or _default_scope(confined=service.spec.confined)
    if scope == UNLESS_TAKEN_SCOPE:
        return not _is_taken(view, service, network, name)
    return scope == PUBLISHED_SCOPE


def _is_taken(view: StoreView, service: Service, network: Network, hostname: str) -> bool:
    """Return whether another stack has the name. Of two hostnames that fall under rule 6, that of the older service stays."""
    name = _TASK_PREFIX.sub("", hostname.lower().removesuffix(f".{network.spec.name.lower()}"))
    stack = stack_name_of(service)
    if any(stack_name_of(other) != stack for other in view.find(Service, "name", name)):
        return True  # its clients merge the records of all their networks

    for other in view.find(Service, "network", network.id):
        if stack_name_of(other) == stack or ONE_OFF_LABEL in other.spec.labels:
            continue
        scope = _read_scopes(other.spec, network.id).get(name)
        if scope == PUBLISHED_SCOPE or (scope == UNLESS_TAKEN_SCOPE and _is_older(other, service)):
            return True
    return False


def are_generated_names_published(view: StoreView, service: Service, network_id: str) -> bool:
    """Return whether other stacks resolve `STACK-SERVICE-1`, which stacks such as `shop` and `shop-eu` can both generate.

    A deploy user's service yields to every other stack's name, except to the generated one of a deploy user's newer service.
    """
    if not service.spec.confined:
        return True

    prefix = generated_name_prefix(service.spec).lower()
    for other in view.find(Service, "numbered_name", numbered_name_key(network_id, prefix)):
        if stack_name_of(other) == stack_name_of(service):
            continue
        is_peer = other.spec.confined and generated_name_prefix(other.spec).lower() == prefix
        if not is_peer or _is_older(other, service):
            return False
    return True


def _is_older(first: Service, second: Service) -> bool:
    return (first.created_at, first.id) < (second.created_at, second.id)


def find_yielding_services(view: StoreView, changed: ServiceSpec) -> Iterator[Service]:
    """Yield the services whose names may be taken or released when a service gets or loses the spec `changed`."""
    for key in numbered_name_keys(changed):
        yield from (other for other in view.find(Service, "numbered_name", key) if other.spec.name != changed.name)
    yield from view.find(Service, "yields_to", changed.name.lower())
    for attachment in changed.task_template.networks:
        if _is_shared(view, attachment.target):
            yield from view.find(Service, "yields_to", attachment.target)


def _read_scopes(spec: ServiceSpec, network_id: str) -> dict[str, str]:
    """Return the scope of each name that an admitted spec declares on a shared network, by lowercase name."""
    attachment = _find_attachment(spec.task_template, network_id)
    if attachment is None:
        return {}

    container = spec.task_template.container_spec or ContainerSpec()
    scopes = {name.lower(): PRIVATE_SCOPE for name in list_private_aliases(spec, attachment)}
    if container.hostname:
        scopes[container.hostname.lower()] = attachment.hostname_scope or _default_scope(confined=spec.confined)
    return scopes | {name.lower(): PUBLISHED_SCOPE for name in (*attachment.aliases, container.container_name) if name}


def _default_scope(*, confined: bool) -> str:
    return UNLESS_TAKEN_SCOPE if confined else PUBLISHED_SCOPE


def _hostname(template: TaskSpec) -> str:
    return template.container_spec.hostname if template.container_spec else ""


def _find_attachment(template: TaskSpec, network_id: str) -> NetworkAttachmentConfig | None:
    return next((each for each in template.networks if each.target == network_id), None)


def _is_shared(view: StoreView, network_id: str) -> bool:
    network = view.get(Network, network_id)
    return network is not None and is_shared_across_stacks(network)
