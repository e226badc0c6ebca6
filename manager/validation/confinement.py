"""Confines users with the deploy role to objects of their own stacks, with no access to the hosts or to other stacks.

The checks inspect a transaction's changes, so they apply to every kind of request: create, update, rollback or stack deploy.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import chain
from typing import Any

from msgspec.structs import replace

from common.auth import caller
from common.auth.caller import DEPLOY, Caller
from common.compose.names import STACK_LABEL
from common.errors import Forbidden, InvalidArgument
from common.host.capabilities import DEFAULT_CAPABILITIES
from common.model import (
    Autoscale,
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
    Volume,
    WebRoute,
)
from common.model.kinds import kind_noun
from common.model.service import NetworkAttachmentConfig, Privileges
from common.model.shared import Driver, Mount
from common.text.image_reference import parse_reference
from common.web.service_routes import PRIVATE_TLDS, explicit_routes
from manager.scheduling.allocator.networks import VNI_OPTION
from manager.state.runs import list_runs
from manager.state.scoped_view import SHARED_LABEL, StackOwnership, caller_owns_name, is_shared, view_for_caller
from manager.state.slots import current_iteration
from manager.store.base import Change, Put, StoredObject, View
from manager.store.indices import object_name, referenced_config_ids, referenced_secret_ids

ALLOWED_LOG_DRIVERS = ("", "json-file", "local", "journald", "none")  # these keep logs on the node
_LOG_SIZE_OPTIONS = re.compile(r"(cache-)?(max-size|max-file|compress|disabled)|mode|max-buffer-size")
_LOG_METADATA_OPTIONS = ("tag", "labels", "labels-regex", "env", "env-regex")
# Container fields that can weaken isolation, and their allowed values.
ALLOWED_CONTAINER_VALUES = {
    "privileged": (False,),
    "devices": ([],),
    "device_cgroup_rules": ([],),
    "device_requests": ([],),
    "ipc_mode": ("", "private", "shareable", "none"),
    "pid_mode": ("",),
    "userns_mode": ("",),
    "uts_mode": ("",),
    "cgroupns_mode": ("", "private"),
    "runtime": ("",),
    "annotations": ({},),
    "oom_kill_disable": (None, False),
    "cpu_realtime_period": (0,),
    "cpu_realtime_runtime": (0,),
}
_LOOPBACK_REGISTRY = re.compile(r"(localhost|127\.[0-9.]+|\[::1\]):")
_NAME_PREFIX_ERROR = "must be named STACK_NAME, where STACK is one of your stacks"
_ALLOWED_SECURITY_OPTIONS = ("no-new-privileges", "no-new-privileges:true", "no-new-privileges=true")


def authorize_changes(view: View, changes: Iterable[Change], identity: Caller) -> None:
    """Raise Forbidden if the caller is not allowed to make these changes to the state in `view`."""
    if identity.role != DEPLOY:
        return
    all_changes = [*changes]
    new = {change.object.id: change.object for change in all_changes if isinstance(change, Put)}
    policy = _ConfinementPolicy(view, new, identity)
    for change in all_changes:
        kind: type[Any] = type(change.object)
        before = view.get(kind, change.object.id)
        for object in (before, change.object if isinstance(change, Put) else None):
            if object is not None:
                policy.check_owner(object)
        if isinstance(change, Put):
            policy.check_change(before, change.object)


def check_stack_prefix(view: View, kind: type[Any], name: str) -> None:
    """Raise Forbidden unless a deploy user's new object is named STACK_NAME, after one of the user's stacks.

    This prevents users from taking other stacks' names or probing whether they exist.
    """
    identity = caller.current()
    if caller_owns_name(view, identity, name):
        return
    if not view_for_caller(view, identity).find(kind, "name", name.lower()):
        kind_name = kind_noun(kind)
        raise Forbidden(
            f"{kind_name} {name} {_NAME_PREFIX_ERROR}: user {identity.name} {_describe_role(identity)}",
            (kind_name, name),
        )


def confine_spec(view: View, spec: ServiceSpec) -> ServiceSpec:
    """Mark a deploy user's spec as confined, and drop the service's default compose alias on networks that all stacks share."""
    template, key = spec.task_template, spec.name.removeprefix(f"{spec.labels.get(STACK_LABEL, '')}_")
    shared = {network.id for network in view.all(Network) if is_shared(network)}
    networks = [
        replace(network, aliases=[alias for alias in network.aliases if alias != key])
        if network.target in shared
        else network
        for network in template.networks
    ]
    template = replace(template, networks=networks)
    return replace(spec, confined=True, task_template=template, networks=networks if spec.networks else [])


def check_stack_access(name: str, identity: Caller) -> None:
    if identity.role == DEPLOY and name not in identity.stacks:
        raise Forbidden(
            f"access to stack {name} is denied: user {identity.name} {_describe_role(identity)}", ("stack", name)
        )


def confinement_violation(view: View, template: TaskSpec | None, identity: Caller) -> str:
    """Describe the first setting in `template` that the caller is not allowed to use, or return ""."""
    if identity.role != DEPLOY or template is None:
        return ""
    return next(_ConfinementPolicy(view, {}, identity).template_violations(template), "")


class _ConfinementPolicy:
    def __init__(self, view: View, new: Mapping[str, StoredObject], asker: Caller) -> None:
        self._view = view
        self._pending_objects = new
        self._caller = asker
        self._owners = StackOwnership(view, asker.stacks)

    def check_owner(self, object: StoredObject) -> None:
        if isinstance(object, RegistryContent):
            return  # ownership is checked on the records that reference the content
        stack = self._owners.owner_of(object)
        if isinstance(object, Task) and not stack:
            return  # its service was deleted
        if stack not in self._caller.stacks:
            raise self._forbidden_error(object, f"belongs to stack {stack}" if stack else "does not belong to a stack")

    def check_change(self, before: StoredObject | None, after: StoredObject) -> None:
        """Raise Forbidden if the changed object would have access outside the caller's stacks."""
        match after:
            case Service():
                old_routes = explicit_routes(before.spec) if isinstance(before, Service) else ()
                for route in explicit_routes(after.spec):
                    if route not in old_routes and (reason := self._route_violation(route)):
                        raise self._forbidden_error(after, reason)
                if isinstance(before, Service):
                    self._check_container_access(before, after)
                template = after.spec.task_template
                if isinstance(before, Service) and before.spec.task_template == template:
                    return  # the user may scale a service even if its template is privileged
                for reason in self.template_violations(template):
                    raise self._forbidden_error(after, reason)
            case Network() if after.spec.ingress or VNI_OPTION in after.spec.options:
                raise self._forbidden_error(after, "is not allowed to be the ingress network or to set a VXLAN ID")
            case Volume():
                for reason in self._volume_violations(after.spec.name):
                    raise self._forbidden_error(after, reason)

    def _check_container_access(self, before: Service, after: Service) -> None:
        """Raise Forbidden if a setting outside the template would act inside a container that the user cannot enter."""
        template = after.spec.task_template
        if any(run.args is not None and run.iteration > current_iteration(before) for run in list_runs(after)):
            for reason in self.template_violations(template):
                raise self._forbidden_error(after, f"{reason}, so only an admin can override its arguments")
        old, new = before.spec.autoscale or Autoscale(), after.spec.autoscale or Autoscale()
        if new.url and (new.url, new.metric) != (old.url, old.metric):
            # The URL is requested from the network namespace of each task, including tasks of earlier templates.
            for reason in chain.from_iterable(
                map(self.template_violations, (template, *after.past_templates.values()))
            ):
                raise self._forbidden_error(after, f"{reason}, so only an admin can set its autoscale url or metric")

    def _route_violation(self, route: WebRoute) -> str:
        """Return why the route needs an admin's permission, or "". The owner of a route receives all traffic sent to it."""
        if route.raw:
            return "is not allowed to use haproxy_config in its routes"
        if route.login:
            return f"is not allowed to forward authentication requests to {route.login}"
        users = self._view.find(User, "name", self._caller.name)
        allowed = [pattern for user in users for pattern in user.spec.web]
        allowed += [
            f"*.{stack.lower().replace('_', '-')}.{tld}" for stack in self._caller.stacks for tld in PRIVATE_TLDS
        ]
        for name in (route.host, *route.also):
            if not any(name == pattern or (pattern[:2] == "*." and name.endswith(pattern[1:])) for pattern in allowed):
                return (
                    f"is not allowed to use the hostname {name} (an admin can allow it with `shoal user update "
                    f"{self._caller.name} --web {name}`)"
                )
        return ""

    def template_violations(self, template: TaskSpec) -> Iterator[str]:
        container = template.container_spec
        if container is None or template.plugin_spec or template.network_attachment_spec:
            yield "must use the container runtime"
            return
        yield from _container_violations(container)
        if (name := container.container_name) and self._owners.owner_of_name(name) not in self._caller.stacks:
            yield f"is not allowed to use the container name {name} (expected STACK_NAME, where STACK is one of your stacks)"
        yield from self._image_violations(container.image)
        for mount in container.mounts:
            yield from _mount_violations(mount)
            if mount.type == "volume" and mount.source:
                yield from self._volume_violations(mount.source)
            if mount.type == "image":
                yield from self._image_violations(mount.source)
        if template.log_driver is not None:
            yield from _log_driver_violations(template.log_driver)
        for attachment in template.networks:
            yield from self._reference_violations(Network, attachment.target)
            yield from self._alias_violations(attachment)
        for id in referenced_secret_ids(template):
            yield from self._reference_violations(Secret, id)
        for id in referenced_config_ids(template):
            yield from self._reference_violations(Config, id)

    def _reference_violations(self, kind: type[Any], id: str) -> Iterator[str]:
        target = self._pending_objects.get(id) or self._view.get(kind, id)
        if (
            isinstance(target, kind)
            and not is_shared(target)
            and self._owners.owner_of(target) not in self._caller.stacks
        ):
            yield (
                f"is not allowed to use {kind_noun(kind)} {target.spec.name}, which is not in one of your stacks "
                f"(an admin can share it with the label {SHARED_LABEL})"
            )

    def _alias_violations(self, attachment: NetworkAttachmentConfig) -> Iterator[str]:
        """Reject foreign aliases on a shared network, where they could capture other stacks' traffic."""
        network = self._view.get(Network, attachment.target)
        if network is not None and is_shared(network):
            for name in attachment.aliases:
                if self._owners.owner_of_name(name) not in self._caller.stacks:
                    yield (
                        f"is not allowed to use the alias {name} on shared network {network.spec.name} (expected "
                        "STACK_NAME, where STACK is one of your stacks)"
                    )

    def _volume_violations(self, name: str) -> Iterator[str]:
        if self._owners.owner_of_name(name) not in self._caller.stacks:
            yield f"is not allowed to use volume {name} (expected STACK_NAME, where STACK is one of your stacks)"

    def _image_violations(self, name: str) -> Iterator[str]:
        """Reject other stacks' images. Nodes pull from the cluster registry over loopback, which requires no credentials."""
        with suppress(InvalidArgument):
            image = parse_reference(name)
            stack = self._owners.owner_of_repository(image.path) if _LOOPBACK_REGISTRY.match(image.domain) else ""
            if stack and stack not in self._caller.stacks:
                yield f"is not allowed to use image {name}, which belongs to stack {stack}"

    def _forbidden_error(self, object: StoredObject, reason: str) -> Forbidden:
        kind, name = kind_noun(type(object)), object_name(object) or object.id
        return Forbidden(
            f"{kind} {name} {reason}: user {self._caller.name} {_describe_role(self._caller)}", (kind, object.id)
        )


def _describe_role(identity: Caller) -> str:
    return f"has the {DEPLOY} role for {', '.join(identity.stacks)}"


def _container_violations(container: ContainerSpec) -> Iterator[str]:
    for name, allowed in ALLOWED_CONTAINER_VALUES.items():
        if (value := getattr(container, name)) not in allowed:
            yield f"is not allowed to set {name.replace('_', ' ')}" + (f" {value}" if isinstance(value, str) else "")
    added = {f"CAP_{name.upper().removeprefix('CAP_')}" for name in container.capability_add}
    if extra := sorted(added.difference(DEFAULT_CAPABILITIES)):
        yield f"is not allowed to add the capabilities {', '.join(extra)}"
    if container.privileges is not None and _weakens_security(container.privileges):
        yield "is not allowed to change seccomp, AppArmor or SELinux settings"
    if any(option not in _ALLOWED_SECURITY_OPTIONS for option in container.security_opt):
        yield f"is not allowed to set the security options {', '.join(container.security_opt)}"
    if container.oom_score_adj < 0:
        yield "is not allowed to set a negative OOM score adjustment"
    if any(hook.privileged for hook in (*container.post_start, *container.pre_stop)):
        yield "is not allowed to run privileged hooks"


def _weakens_security(privileges: Privileges) -> bool:
    modes = [part.mode for part in (privileges.seccomp, privileges.app_armor) if part is not None]
    return bool(privileges.selinux_context or privileges.credential_spec or set(modes) - {"", "default"})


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


def _mount_violations(mount: Mount) -> Iterator[str]:
    if mount.type not in ("volume", "tmpfs", "image"):
        yield f"is not allowed to mount {mount.source or mount.target} from the host (use a volume instead)"
    driver = mount.volume_options.driver_config if mount.volume_options else None
    if driver is not None and (driver.name not in ("", "local") or driver.options):
        yield "is not allowed to set a volume driver or driver options, which can expose host directories and devices"
