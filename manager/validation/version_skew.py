"""Protects mixed-version clusters: a manager cannot apply a log that contains object kinds unknown to its release."""

from __future__ import annotations

from collections.abc import Collection
from operator import attrgetter
from typing import Any, NamedTuple

from common.errors import Conflict
from common.model import (
    BackupTarget,
    Cluster,
    Node,
    Receiver,
    RegistryAccount,
    Service,
    Stack,
    User,
    VolumeHome,
    WebCertificate,
)
from common.model.feature_gates import (
    AUTOSCALE,
    BACKUP_TARGETS,
    CANARY,
    CONTAINER_EXTENSIONS,
    REBALANCING,
    RECEIVERS,
    REGISTRY_CREDENTIALS,
    SCHEDULES,
    USERS,
    VOLUME_PLACEMENTS,
    WEB,
)
from common.version import NODE_VERSION
from manager.state.lookup import summarize_names
from manager.store.base import Event, View


class GatedKind(NamedTuple):
    """An object kind that some supported older releases lack.

    Managers advertise support through the feature flag `field` (common/model/feature_gates.py). `what` names the kind in messages.
    """

    kind: type[Any]
    field: str
    what: str


GATED_KINDS = (
    GatedKind(Stack, CONTAINER_EXTENSIONS[0], "revisions of stacks"),
    GatedKind(VolumeHome, VOLUME_PLACEMENTS, "homes of volumes"),
    GatedKind(User, USERS, "users"),
    GatedKind(Receiver, RECEIVERS, "receivers of messages"),
    GatedKind(BackupTarget, BACKUP_TARGETS, "targets of backups"),
    GatedKind(RegistryAccount, REGISTRY_CREDENTIALS, "accounts for registries"),
    GatedKind(WebCertificate, WEB, "certificates of web addresses"),
)
_GATED_SERVICE_FEATURES = (
    (SCHEDULES, "schedules", attrgetter("schedule")),
    (AUTOSCALE, "services that follow the load", attrgetter("autoscale")),
    (CANARY, "updates with a canary", attrgetter("canary")),
)


def find_outdated_manager(view: View, field: str) -> str:
    """Return the name of a manager that does not advertise the feature `field` (common/model/feature_gates.py), or "".

    A manager that has reported nothing yet has just joined and is ignored. An older manager drops feature flags, but not the
    version, when it relays a newer one's description, so managers on the current version are named last.
    """
    managers = (node.description for node in view.all(Node) if node.spec.role == "manager")
    older = [m for m in managers if m.engine.engine_version and field not in m.task_fields]
    return min(older, key=lambda m: m.engine.engine_version == NODE_VERSION).hostname if older else ""


def check_managers_support(view: View, field: str, what: str) -> None:
    """Raise Conflict if a manager lacks the feature `field`. `what` names the feature in the message."""
    if older := find_outdated_manager(view, field):
        raise Conflict(f"manager {older} is of an earlier release, which knows no {what}: upgrade it first")


def describe_unreadable_objects(view: View, known: Collection[str]) -> str:
    """Describe the objects that a manager with only the `known` features cannot read, such as "users (anna, bert)", or return ""."""
    found = []
    for kind, field, what in GATED_KINDS:
        if field not in known and (names := [one.spec.name for one in view.all(kind)]):
            found.append(f"{what} ({summarize_names(names)})")
    return " and ".join(found)


def describe_ignored_settings(view: View, known: Collection[str]) -> str:
    """Describe the settings that a manager with only the `known` features would silently ignore, such as "schedules (backup)"."""
    found = []
    for field, what, has in _GATED_SERVICE_FEATURES:
        if field not in known and (names := [one.spec.name for one in view.all(Service) if has(one.spec)]):
            found.append(f"{what} ({summarize_names(names)})")
    if REBALANCING not in known and any(one.rebalances or one.rebalancing for one in view.all(Cluster)):
        found.append("rebalancing (swarm update --rebalance)")
    return " and ".join(found)


def has_emptied_gated_kind(view: View, event: Event) -> bool:
    """Return whether the event deleted the last object of a gated kind, which now remains only in the log."""
    gone: set[Any] = {type(changed.before) for changed in event.changes if changed.after is None}
    return any(later.kind in gone and not view.count(later.kind) for later in GATED_KINDS)


def check_new_manager(view: View, who: str, known: Collection[str]) -> None:
    """Raise Conflict if a prospective manager could not read the state, or would ignore service settings as the leader."""
    if text := " and ".join(
        filter(None, (describe_unreadable_objects(view, known), describe_ignored_settings(view, known)))
    ):
        raise Conflict(f"{who} is of an earlier release, which knows no {text}: upgrade it first, or remove them")
