"""Objects that managers of an earlier release do not know: one that reads such a log could not go on."""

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
from common.model.beyond import (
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
    """A kind of objects that not every release has from which clusters are upgraded. Managers that know it say so by `field`
    (common/model/beyond.py)."""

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
    """Where a manager's node does not say that it knows `field` (common/model/beyond.py): its name, else "".

    One that has said nothing at all so far has only just come. What an older manager passes on of a newer one loses such fields, but
    not the version: who has this one is named last.
    """
    managers = (node.description for node in view.all(Node) if node.spec.role == "manager")
    older = [m for m in managers if m.engine.engine_version and field not in m.task_fields]
    return min(older, key=lambda m: m.engine.engine_version == NODE_VERSION).hostname if older else ""


def check_managers_support(view: View, field: str, what: str) -> None:
    """Raises Conflict where there is such a manager."""
    if older := find_outdated_manager(view, field):
        raise Conflict(f"manager {older} is of an earlier release, which knows no {what}: upgrade it first")


def describe_unreadable_objects(view: View, known: Collection[str]) -> str:
    """Objects with which a manager that knows only this could not go on, as in "users (anna, bert)"; "" where there are none."""
    found = []
    for kind, field, what in GATED_KINDS:
        if field not in known and (names := [one.spec.name for one in view.all(kind)]):
            found.append(f"{what} ({summarize_names(names)})")
    return " and ".join(found)


def describe_ignored_settings(view: View, known: Collection[str]) -> str:
    """The same of what such a manager could read, and would pass over: "schedules (backup)"."""
    found = []
    for field, what, has in _GATED_SERVICE_FEATURES:
        if field not in known and (names := [one.spec.name for one in view.all(Service) if has(one.spec)]):
            found.append(f"{what} ({summarize_names(names)})")
    if REBALANCING not in known and any(one.rebalances or one.rebalancing for one in view.all(Cluster)):
        found.append("rebalancing (swarm update --rebalance)")
    return " and ".join(found)


def has_emptied_gated_kind(view: View, event: Event) -> bool:
    """Whether the last object of such a kind has gone: only the log's entries still have some."""
    gone: set[Any] = {type(changed.before) for changed in event.changes if changed.after is None}
    return any(later.kind in gone and not view.count(later.kind) for later in GATED_KINDS)


def check_new_manager(view: View, who: str, known: Collection[str]) -> None:
    """Raises Conflict where it could not read the state, or as the leader would do something else than services ask for."""
    if text := " and ".join(
        filter(None, (describe_unreadable_objects(view, known), describe_ignored_settings(view, known)))
    ):
        raise Conflict(f"{who} is of an earlier release, which knows no {text}: upgrade it first, or remove them")
