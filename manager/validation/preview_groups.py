"""Validates a preview group's settings, and that its previews would own nothing that already exists."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from msgspec.structs import replace

from common.errors import Conflict, InvalidArgument
from common.model import (
    Config,
    Network,
    Node,
    Preview,
    PreviewGroup,
    PreviewGroupSpec,
    Secret,
    Service,
    SlotPin,
    Stack,
    StackVariables,
    User,
    VolumePlacement,
)
from common.model.kinds import kind_noun
from common.notation.web import normalize_hostname
from common.previews import iter_preview_prefixes
from common.validation.service import MIN_CPUS, MIN_MEMORY
from manager.registry.queries import repository_names
from manager.state.bootstrap import is_predefined_network
from manager.state.constraints import parse_constraint
from manager.state.lookup import require_object, summarize_names
from manager.state.previews.previews import find_group_of_stack, find_reserving_preview
from manager.state.references import find_references
from manager.state.scoped_view import StackOwnership
from manager.store.base import StoreView

MAX_GROUP_NAME_LENGTH = 30  # a service's name, which starts with it, has at most 63 characters
MAX_LIST_LENGTH = 100
_GROUP_NAME = re.compile(r"[a-z0-9]+([-_][a-z0-9]+)*")  # also valid as the start of a repository's name


def admit_preview_group(view: StoreView, spec: PreviewGroupSpec, current: PreviewGroup | None) -> PreviewGroupSpec:
    """Return the form of `spec` to store in `current`, or in a new group. Raises ShoalError if it is rejected."""
    if current is None:
        _check_name(spec.name)
        _check_names_available(view, spec.name)
    old = current.spec if current else PreviewGroupSpec(name=spec.name)

    spec = replace(spec, domain=_normalize_domain(spec.domain))
    if spec.domain != old.domain:
        _check_has_no_previews(view, spec.name, "change the domain of")
        _check_domain_available(view, spec)

    _check_limits(spec)
    for constraint in spec.constraints:
        parse_constraint(constraint)

    if spec.basic_auth_secret:
        spec = replace(spec, basic_auth_secret=require_object(view, Secret, spec.basic_auth_secret).id)
    spec = replace(
        spec,
        networks=_resolve_names(view, Network, spec.networks, old.networks),
        secrets=_resolve_names(view, Secret, spec.secrets, old.secrets),
        configs=_resolve_names(view, Config, spec.configs, old.configs),
    )
    _check_passwords_unreadable(view, spec)
    return spec


def _check_passwords_unreadable(view: StoreView, spec: PreviewGroupSpec) -> None:
    """Raise InvalidArgument if a group's password is listed by any group, or is owned or used by a preview."""
    groups = [spec, *(group.spec for group in view.all(PreviewGroup) if group.spec.name != spec.name)]
    listed = {name for group in groups for name in group.secrets}
    for group in groups:
        secret = view.get(Secret, group.basic_auth_secret)
        if secret is None:
            continue

        stacks = [reference.stack for reference in find_references(view, "secret", secret.id) if reference.is_active]
        stacks.append(StackOwnership(view).owner_of(secret))
        if secret.spec.name in listed or any(find_group_of_stack(view, stack) for stack in stacks):
            raise InvalidArgument(
                f"previews could read secret {secret.spec.name}, the password of preview group {group.name}: "
                "use a separate secret for --basic-auth"
            )


def check_group_removable(view: StoreView, name: str) -> None:
    """Raise Conflict if the group has previews, or users whose grant would then cover an ordinary stack of its name."""
    _check_has_no_previews(view, name, "remove")
    if users := sorted(user.spec.name for user in view.all(User) if name in user.spec.stacks):
        raise Conflict(
            f"cannot remove preview group {name}: it is granted to {summarize_names(users)}. "
            "Run `shoal user rm` or `shoal user update --stack` first"
        )


def _check_has_no_previews(view: StoreView, name: str, action: str) -> None:
    if previews := sorted(preview.spec.name for preview in view.find(Preview, "group", name)):
        raise Conflict(
            f"cannot {action} preview group {name} while it has previews: run `shoal preview rm {' '.join(previews)}` first"
        )


def _check_name(name: str) -> None:
    if len(name) > MAX_GROUP_NAME_LENGTH or not _GROUP_NAME.fullmatch(name):
        raise InvalidArgument(
            f"invalid preview group name {name!r}: use at most {MAX_GROUP_NAME_LENGTH} lowercase letters and digits, "
            "with single - or _ between them"
        )


def _check_limits(spec: PreviewGroupSpec) -> None:
    minimums = (
        ("--max", spec.max_previews, 1, "1"),
        ("--expire", spec.expire_after, 10**9, "1s"),
        ("--max-tasks", spec.max_tasks, 1, "1"),
        ("--memory", spec.memory_bytes, MIN_MEMORY, f"{MIN_MEMORY >> 20}m"),
        ("--cpus", spec.nano_cpus, MIN_CPUS, f"{MIN_CPUS / 1e9:g}"),
        ("--max-certificates", spec.max_certificates, 0, "0"),
    )
    for flag, value, minimum, text in minimums:
        if value < minimum:
            raise InvalidArgument(f"invalid {flag} for preview group {spec.name}: must be at least {text}")

    if max(map(len, (spec.constraints, spec.networks, spec.secrets, spec.configs))) > MAX_LIST_LENGTH:
        raise InvalidArgument(
            f"preview group {spec.name} can list at most {MAX_LIST_LENGTH} constraints, networks, secrets and configs each"
        )


def _resolve_names(view: StoreView, kind: type[Any], references: list[str], old: list[str]) -> list[str]:
    """Return the objects' names. An object that was listed before may have been deleted since."""
    names = {*references} & {*old}
    for reference in sorted({*references} - names):
        listed = require_object(view, kind, reference)
        if isinstance(listed, Network) and (listed.spec.ingress or is_predefined_network(listed)):
            raise InvalidArgument(
                f"previews cannot use network {listed.spec.name}: list an overlay network of your own"
            )
        names.add(listed.spec.name)
    return sorted(names)


def _normalize_domain(text: str) -> str:
    if not text:
        raise InvalidArgument("a preview group needs a domain: pass --domain, such as preview.example.net")
    domain = normalize_hostname(text)
    if not domain or "*" in domain or domain.rpartition(".")[2].isdecimal():
        raise InvalidArgument(
            f"invalid domain {text!r}: use a name such as preview.example.net, without *. or a scheme"
        )
    return domain


def _check_domain_available(view: StoreView, spec: PreviewGroupSpec) -> None:
    for group in view.all(PreviewGroup):
        other = group.spec
        is_nested = _is_numbered_hostname(other.domain, spec.domain) or _is_numbered_hostname(spec.domain, other.domain)
        if other.name != spec.name and (is_nested or other.domain == spec.domain):
            raise Conflict(f"domain {spec.domain} overlaps with that of preview group {other.name}: choose another one")

    for hostname in sorted({*view.sizes(Service, "host"), *view.sizes(Service, "redirect")}):
        if _is_numbered_hostname(hostname, spec.domain):
            raise Conflict(f"a preview could take the hostname {hostname} from its service: choose another domain")


def _is_numbered_hostname(hostname: str, domain: str) -> bool:
    return re.search(rf"(\A|[-.])[0-9]+\.{re.escape(domain)}\Z", hostname) is not None


def _check_names_available(view: StoreView, group: str) -> None:
    if owner := find_reserving_preview(view, group):
        raise Conflict(
            f"the name {group} is reserved for preview {owner}: deploy that with `shoal up -p {owner}`, or choose another name"
        )
    if _has_stack_data(view, group):
        raise Conflict(
            f"cannot create preview group {group}: a stack of that name has services, volumes or variables. "
            f"Choose another name, such as {group}-pr"
        )

    taken = {
        f"{noun} {name}"
        for noun, name in _iter_existing_names(view)
        if any(prefix.group == group for prefix in iter_preview_prefixes(name))
    }
    if taken:
        raise Conflict(
            f"cannot create preview group {group}: its previews would own {summarize_names(sorted(taken))}. "
            "Choose another name"
        )


def _has_only_strict_setting(record: StackVariables) -> bool:
    return replace(record, is_lenient=False).is_empty


def _has_stack_data(view: StoreView, name: str) -> bool:
    stacks = [*view.sizes(Service, "stack")]
    stacks += [stack.spec.name for stack in view.all(Stack)]
    stacks += [record.spec.name for record in view.all(StackVariables) if not _has_only_strict_setting(record)]
    stacks += [stack for node in view.all(Node) for stack in node.description.volume_stacks]
    return name in map(str.lower, stacks)


def _iter_existing_names(view: StoreView) -> Iterator[tuple[str, str]]:
    """Yield the noun and name of everything that a stack can own by its name or prefix."""
    owners = StackOwnership(view)
    labeled_kinds: tuple[type[Any], ...] = (Service, Network, Secret, Config)
    for kind in labeled_kinds:
        for item in view.all(kind):
            yield kind_noun(kind), item.spec.name
            yield "stack", owners.owner_of(item)

    names_by_noun = {
        "stack": [*owners.stacks, *view.sizes(StackVariables, "name"), *view.sizes(SlotPin, "stack")],
        "volume": [*view.sizes(Node, "volume"), *view.sizes(Service, "volume"), *view.sizes(VolumePlacement, "name")],
        "container": [*view.sizes(Service, "container_name")],
        "repository": [*repository_names(view)],
        "preview group": [*view.sizes(PreviewGroup, "name")],
    }
    for noun, names in names_by_noun.items():
        for name in names:
            yield noun, name
