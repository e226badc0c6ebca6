"""Holds the rules of the deploy role. Each field of a service declares which of them apply (common/model/policy.py)."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cached_property
from itertools import chain
from typing import Any, NamedTuple, assert_never

from msgspec import Struct
from msgspec.structs import replace

from common.auth.caller import DEPLOY, Caller
from common.compose.names import STACK_LABEL
from common.errors import Forbidden, InvalidArgument
from common.host.capabilities import DEFAULT_CAPABILITIES
from common.model import (
    Config,
    ContainerSpec,
    Network,
    RegistryContent,
    Secret,
    Service,
    ServiceSpec,
    Task,
    TaskSpec,
    User,
    UserSpec,
    Volume,
)
from common.model.kinds import kind_noun
from common.model.policy import DeclaredField, Policy, Rule, Setter, declared_fields
from common.model.service import NetworkAttachmentConfig
from common.model.shared import Driver, Mount
from common.net.registry_address import LOOPBACK_REGISTRY
from common.specs.project_mounts import mounted_image
from common.specs.single_node import referenced_service
from common.specs.volume_labels import parse_placement_spec
from common.text.image_reference import parse_reference
from common.web.hostname_lists import HOSTNAME_LIST_GRANT
from common.web.service_routes import explicit_web_routes
from manager.scheduling.allocator.networks import VNI_OPTION
from manager.state.scoped_view import (
    StackOwnership,
    StackScopedView,
    describe_shared_alternative,
    is_shared_across_stacks,
)
from manager.state.tasks.sidecars import list_connected_services, with_template
from manager.state.tasks.specs import is_same_task_template, task_template_at_version
from manager.store.base import StoredObject, StoreView
from manager.store.indices import object_name
from manager.validation.hostname_claims import (
    covers_other_http_site,
    find_taken_hostname,
    is_address_held,
    is_external_login_hostname,
    map_addresses_to_hostnames,
    map_passthrough_wildcards,
)
from manager.validation.hostname_grants import (
    grant_command,
    is_granted_by_name,
    is_hostname_granted,
    private_hostname_patterns,
)

ALLOWED_LOG_DRIVERS = ("", "json-file", "local", "journald", "none")  # these keep logs on the node
_LOG_SIZE_OPTIONS = re.compile(r"(cache-)?(max-size|max-file|compress|disabled)|mode|max-buffer-size")
_LOG_METADATA_OPTIONS = ("tag", "labels", "labels-regex", "env", "env-regex")
_LABEL_FREE_ACTION = re.compile(r"\{\{ *\.(Service\.(ID|Name)|(Node|Task)[.\w]+) *\}\}")  # such as {{.Task.Slot}}


class PolicyViolation(Forbidden):
    """An object would have access outside the user's stacks."""


class Violation(NamedTuple):
    """Describes a setting that is not allowed. `field` is its name in the model, and `value` is the offending item."""

    field: str
    value: Any
    reason: str


class ConfinementPolicy:
    def __init__(self, view: StoreView, identity: Caller) -> None:
        self._view = view
        self._caller = identity
        self._owners = StackOwnership(view, identity.stacks)

    def check_owner(self, object: StoredObject) -> None:
        if isinstance(object, RegistryContent):
            return  # ownership is checked on the records that reference the content
        stack = self._owners.owner_of(object)
        if isinstance(object, Task) and not stack:
            return  # its service was deleted
        if not self._caller.has_stack(stack):
            raise self.violation_error(object, f"belongs to stack {stack}" if stack else "does not belong to a stack")

    def check_settings(self, after: StoredObject) -> None:
        """Raise PolicyViolation if a network or volume would have access outside the caller's stacks."""
        match after:
            case Network() if after.spec.ingress or VNI_OPTION in after.spec.options:
                raise self.violation_error(after, "is not allowed to be the ingress network or to set a VXLAN ID")
            case Volume():
                for reason in self._name_violations("volume", after.spec.name):
                    raise self.violation_error(after, reason)

    def service_violations(self, before: Service | None, after: Service) -> Iterator[str]:
        """Check only the changed settings. Unchanged settings may come from an admin, and must not block the user's scaling."""
        if before is None:
            yield from self._dns_name_violations("the name", after.spec.name)
        old_spec, new_spec = (
            with_label_routes(before.spec if before else ServiceSpec()),
            with_label_routes(after.spec),
        )
        for field in declared_fields(ServiceSpec):
            old, new = getattr(old_spec, field.name), getattr(new_spec, field.name)
            is_unchanged = is_same_task_template(old, new) if isinstance(new, TaskSpec) else old == new
            if is_unchanged or field.policy.setter is Setter.MANAGER:
                continue
            changed = _added_items(old, new) if isinstance(new, list) else new
            yield from (violation.reason for violation in self._field_violations(field, changed))
            if isinstance(new, TaskSpec):
                yield from self.group_violations(after, new)
            # A new template affects only its own tasks and was fully checked above. Other settings also affect running tasks.
            if before and not isinstance(new, TaskSpec) and _effects(field, new) not in ([], _effects(field, old)):
                for reason in self._template_violations(self._active_templates(before, after), after):
                    yield f"{reason}, so only an admin can change its {field.noun}"
        if before and old_spec.labels != new_spec.labels:
            readers = filter(self._can_read_labels, self._active_templates(before, after))
            for reason in self._template_violations(readers, after):
                yield f"{reason}, so only an admin can change its labels, which its templates can read"

    def claim_violations(self, spec: ServiceSpec, *, is_from_history: bool) -> Iterator[str]:
        """Describe the routes that would take requests from another stack. Those that the stack already has are allowed."""
        stack = spec.labels.get(STACK_LABEL, "")
        for address, name in map_addresses_to_hostnames(spec).items():
            reason = self.describe_claim(name)
            if reason and not is_address_held(self._view, stack, address, includes_history=is_from_history):
                yield reason

        for address, name in map_passthrough_wildcards(spec).items():
            is_claim = covers_other_http_site(self._view, name, self._caller.has_stack)
            if is_claim and not is_address_held(self._view, stack, address, includes_history=is_from_history):
                yield (
                    f"is not allowed to use {name} with TLS passthrough, because it would get the HTTPS requests for "
                    "another stack's hostname"
                )

    def describe_claim(self, name: str) -> str:
        """Return why a new route cannot have a hostname that is granted, or "". Only a grant by name lets stacks share one."""
        if is_granted_by_name(name, self._granted_hostnames) or any(self._hostname_violations(name)):
            return ""
        taken = find_taken_hostname(self._view, name, self._caller.has_stack)
        if not taken:
            return self._describe_login_claim(name)
        if taken != name:
            return (
                f"is not allowed to use the hostname {name}, because it would get requests for another stack's hostname"
            )

        reason = f"is not allowed to use the hostname {name}, because another stack serves it"
        if self._user and not name.startswith("*"):
            reason += f" (an admin can share it with `{grant_command(self._user.name, self._granted_hostnames, name)}`)"
        return reason

    def _describe_login_claim(self, name: str) -> str:
        if is_external_login_hostname(self._view, name, self._caller.has_stack):
            return f"is not allowed to use the hostname {name}, which checks the logins of another stack (forward_auth)"
        return ""

    def _active_templates(self, before: Service, after: Service) -> list[TaskSpec]:
        """Return every template that the service's tasks are running or could start with."""
        tasks = self._view.find(Task, "service", before.id)
        versions = {
            before.spec_version.index,
            *(task.spec_version.index for task in tasks if not task.status.state.terminal),
        }
        if before.canary_state:
            versions.add(before.canary_state.previous_spec_version)
        return [after.spec.task_template, *(task_template_at_version(before, version) for version in versions)]

    def _template_violations(self, templates: Iterable[TaskSpec], service: Service) -> Iterator[str]:
        for template in templates:
            reasons = (violation.reason for violation in self.struct_violations(template))
            for reason in chain(reasons, self.group_violations(service, template)):
                is_current = template is service.spec.task_template
                yield reason if is_current else f"still has an earlier version that {reason}"

    def group_violations(self, service: Service, template: TaskSpec) -> Iterator[str]:
        """Describe the forbidden settings of the services that share namespaces with `template`, whose code could use them."""
        for member in list_connected_services(self._view, with_template(service, template)):
            name = member.spec.name
            if member.spec.labels.get(STACK_LABEL) != service.spec.labels.get(STACK_LABEL):
                yield f"is not allowed to share namespaces with {name}, which is not in its stack"
                continue
            for other in self._active_templates(member, member):
                for violation in self.struct_violations(other):
                    yield f"is not allowed to share namespaces with {name}, because the role {violation.reason}"

    def _can_read_labels(self, template: TaskSpec) -> bool:
        """Return whether a Go template in the container's settings, secrets or configs might expand to a service label."""
        container = template.container_spec or ContainerSpec()
        files = (
            *(self._view.get(Secret, reference.secret_id) for reference in container.secrets),
            *(self._view.get(Config, reference.config_id) for reference in container.configs),
        )
        settings = repr((container.hostname, container.env, container.mounts))
        return "{{" in _LABEL_FREE_ACTION.sub("", settings) or any(file and file.spec.templating for file in files)

    def struct_violations(self, struct: Struct) -> Iterator[Violation]:
        """Describe each setting in `struct`, at any depth, that the caller is not allowed to use."""
        for field in declared_fields(type(struct)):
            yield from self._field_violations(field, getattr(struct, field.name))

    def _field_violations(self, field: DeclaredField, value: Any) -> Iterator[Violation]:
        policy = field.policy
        for item in () if value == field.default else _items(value):
            if policy.setter is Setter.ADMIN and not _is_allowed_anyway(policy, item):
                shows_value = isinstance(item, str) and not isinstance(value, dict) and not policy.mask
                reason = f"is not allowed to set {field.noun}" + (f" {item}" if shows_value else "")
                yield Violation(field.name, item, reason)
            if policy.rule:
                for reason in self._rule_violations(policy.rule, field, item):
                    yield Violation(field.name, item, reason)
            if field.struct:
                yield from self.struct_violations(item)

    def _rule_violations(self, rule: Rule, field: DeclaredField, value: Any) -> Iterator[str]:
        match rule:
            case Rule.REFERENCE:
                yield from self._reference_violations(field, value)
            case Rule.HOSTNAME:
                yield from self._hostname_violations(value)
            case Rule.HOSTNAME_LIST:
                if HOSTNAME_LIST_GRANT not in self._granted_hostnames:
                    yield f"is not allowed to set hostnames_from{self._describe_grant(HOSTNAME_LIST_GRANT)}"
            case Rule.IMAGE:
                yield from self._image_violations(value)
            case Rule.CONTAINER_NAME:
                yield from self._dns_name_violations("the container name", value)
            case Rule.NAMESPACE_OWNER:
                if owner := referenced_service(value):
                    yield from self._name_violations("the namespaces of service", owner)
            case Rule.MOUNT:
                yield from self._mount_violations(value)
            case Rule.ATTACHMENT:
                yield from self._attachment_violations(value)
            case Rule.LOG_DRIVER:
                yield from _log_driver_violations(value)
            case Rule.CAPABILITY:
                if (name := f"CAP_{value.upper().removeprefix('CAP_')}") not in DEFAULT_CAPABILITIES:
                    yield f"is not allowed to add the capability {name}"
            case Rule.NOT_NEGATIVE:
                if value < 0:
                    yield f"is not allowed to set a negative {field.noun}"
            case _:
                assert_never(rule)

    @cached_property
    def _user(self) -> UserSpec | None:
        """Return the caller's account. Commits and rollbacks act for users who may have been removed or promoted since."""
        users = self._view.find(User, "name", self._caller.name)
        return next((user.spec for user in users if user.spec.role == DEPLOY), None)

    @cached_property
    def _granted_hostnames(self) -> dict[str, None]:
        """Return the caller's patterns as an ordered set."""
        return dict.fromkeys(self._user.web if self._user else ())

    def _hostname_violations(self, name: str) -> Iterator[str]:
        granted, private = self._granted_hostnames, private_hostname_patterns(self._caller.stacks)
        if is_hostname_granted(name, granted) or is_hostname_granted(name, private):
            return
        yield f"is not allowed to use the hostname {name}{self._describe_grant(name)}"

    def _describe_grant(self, name: str) -> str:
        if self._user is None:
            return ""
        return f" (an admin can allow it with `{grant_command(self._user.name, self._granted_hostnames, name)}`)"

    def _mount_violations(self, mount: Mount) -> Iterator[str]:
        if mount.type not in ("volume", "tmpfs", "image"):
            yield f"is not allowed to mount {mount.source or mount.target} from the host (use a volume instead)"
        driver = mount.volume_options.driver_config if mount.volume_options else None
        if driver is not None and (driver.name not in ("", "local") or driver.options):
            yield "is not allowed to set a volume driver or driver options, which can expose host directories and devices"
        if mount.type == "volume" and mount.source:
            yield from self._volume_violations(mount.source)
        if image := mounted_image(mount):
            yield from self._image_violations(image)
        if mount.volume_options:
            with suppress(ValueError):  # invalid labels have no effect
                placement = parse_placement_spec(mount.source, mount.volume_options.labels)
                yield from (violation.reason for violation in self.struct_violations(placement))

    def _volume_violations(self, name: str) -> Iterator[str]:
        return self._name_violations("volume", name)

    def _reference_violations(self, field: DeclaredField, id: str) -> Iterator[str]:
        view = self._view
        target = view.get(Network, id) or view.get(Secret, id) or view.get(Config, id)
        if (
            isinstance(target, Network | Secret | Config)
            and not is_shared_across_stacks(target)
            and not self._caller.has_stack(self._owners.owner_of(target))
        ):
            yield (
                f"is not allowed to use {kind_noun(type(target))} {target.spec.name}, which is not in one of your stacks "
                f"({describe_shared_alternative(type(target))})"
            )

    def _attachment_violations(self, attachment: NetworkAttachmentConfig) -> Iterator[str]:
        """Allow every attachment. Its names cannot capture other stacks' traffic (manager/state/services/network_names.py)."""
        return iter(())

    def _dns_name_violations(self, noun: str, name: str) -> Iterator[str]:
        yield from self._name_violations(noun, name)
        if self._owners.owner_of_dns_name(name) != self._owners.owner_of_name(name):
            yield f"is not allowed to use {noun} {name}, which starts with another stack's name if case is ignored, as in DNS"

    def _name_violations(self, noun: str, name: str) -> Iterator[str]:
        if not self._caller.has_stack(self._owners.owner_of_name(name)):
            yield f"is not allowed to use {noun} {name} (expected STACK_NAME, where STACK is one of your stacks)"

    def _image_violations(self, name: str) -> Iterator[str]:
        """Reject other stacks' images. Nodes pull from the cluster registry over loopback, which requires no credentials."""
        with suppress(InvalidArgument):
            image = parse_reference(name)
            if not LOOPBACK_REGISTRY.match(image.domain):
                return
            stack = self._owners.owner_of_repository(image.path)
            if stack and not self._caller.has_stack(stack):
                yield f"is not allowed to use image {name}, which belongs to stack {stack}"
            elif not stack and not StackScopedView(self._view, self._caller.stacks).is_repository_visible(image.path):
                yield f"is not allowed to use image {name}, which another stack has built"

    def violation_error(self, object: StoredObject, reason: str) -> PolicyViolation:
        kind, name = kind_noun(type(object)), object_name(object) or object.id
        return PolicyViolation(f"{kind} {name} {reason}: {self._describe_confinement()}", (kind, object.id or name))

    def _describe_confinement(self) -> str:
        subject = "the repository" if self._caller.is_repository else f"user {self._caller.name}"
        return f"{subject} {describe_role(self._caller)}"


def describe_role(identity: Caller) -> str:
    return f"has the {DEPLOY} role for {', '.join(identity.stacks)}"


def with_label_routes(spec: ServiceSpec) -> ServiceSpec:
    return replace(spec, web=[*explicit_web_routes(spec)])


def _is_allowed_anyway(policy: Policy, value: Any) -> bool:
    return value in policy.allowed or (policy.rule is Rule.NAMESPACE_OWNER and bool(referenced_service(value)))


def _items(value: Any) -> Iterable[Any]:
    return value.values() if isinstance(value, dict) else value if isinstance(value, list) else (value,)


def _added_items(old: list[Any], new: list[Any]) -> list[Any]:
    known = set(map(repr, old))  # Structs that hold lists are not hashable
    return [item for item in new if repr(item) not in known]


def _effects(field: DeclaredField, value: Any) -> list[Any]:
    """Return the settings within a field's value that run code or open connections, if any."""
    if value == field.default:
        return []
    if field.policy.effect:
        return [value]
    if field.struct is None:
        return []
    members = declared_fields(field.struct)
    settings = ([_effects(member, getattr(item, member.name)) for member in members] for item in _items(value))
    return [item for item in settings if any(item)]


def _log_driver_violations(driver: Driver) -> Iterator[str]:
    """Check a log driver. An empty name selects the node's default, which may write to logs shared with host processes."""
    if driver.name not in ALLOWED_LOG_DRIVERS:
        yield f"is not allowed to use the log driver {driver.name}"
    allowed = _LOG_METADATA_OPTIONS if driver.name in ("json-file", "local") else ()
    if extra := [name for name in driver.options if name not in allowed and not _LOG_SIZE_OPTIONS.fullmatch(name)]:
        yield (
            f"is not allowed to set the log options {', '.join(extra)} (allowed are size and rotation options, plus "
            "tag, labels and env with json-file or local)"
        )
