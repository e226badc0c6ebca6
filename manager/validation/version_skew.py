"""Protects mixed-version clusters: a manager cannot apply a log that contains object kinds unknown to its release."""

from __future__ import annotations

from collections.abc import Callable, Collection
from operator import attrgetter
from typing import Any, NamedTuple

from common.compose.variables import DOTENV
from common.errors import Conflict
from common.model import (
    BackupTarget,
    Cluster,
    ClusterCredentials,
    Node,
    Receiver,
    Service,
    ServiceSpec,
    SlotPin,
    Stack,
    StackVariables,
    User,
    VolumePlacement,
    WebCertificate,
)
from common.model.feature_gates import (
    AUTOSCALE,
    BACKUP_TARGETS,
    CANARY,
    CLUSTER_BACKUPS,
    CONTAINER_EXTENSIONS,
    DATA_PATH_ENCRYPTION,
    ENV_FILES,
    INTERVAL_SCHEDULES,
    MANUAL_FAILOVER,
    OPERATIONS,
    REBALANCING,
    RECEIVERS,
    REGISTRY_CREDENTIALS,
    ROUTE_OPTIONS,
    SCHEDULES,
    SLOT_PINS,
    STACK_BUILDS,
    STACK_VARIABLES,
    USERS,
    VOLUME_PLACEMENTS,
    WEB,
)
from common.reasons import ErrorCode
from common.specs.volume_labels import uses_manual_failover
from common.version import NODE_VERSION
from common.web.route_support import uses_gated_route_options
from manager.state.cron import is_interval_schedule
from manager.state.lookup import summarize_names
from manager.state.volume_restores import active_restores
from manager.store.base import CommitEvent, StoreView


class FeatureGatedKind(NamedTuple):
    """An object kind that older releases lack. Managers advertise `feature` (common/model/feature_gates.py) if they have it."""

    kind: type[Any]
    feature: str
    label: str


GATED_KINDS = (
    FeatureGatedKind(Stack, CONTAINER_EXTENSIONS[0], "stack revisions"),
    FeatureGatedKind(VolumePlacement, VOLUME_PLACEMENTS, "volume placements"),
    FeatureGatedKind(SlotPin, SLOT_PINS, "pinned tasks"),
    FeatureGatedKind(StackVariables, STACK_VARIABLES, "stored variables"),
    FeatureGatedKind(User, USERS, "users"),
    FeatureGatedKind(Receiver, RECEIVERS, "notification receivers"),
    FeatureGatedKind(BackupTarget, BACKUP_TARGETS, "backup targets"),
    FeatureGatedKind(ClusterCredentials, REGISTRY_CREDENTIALS, "registry credentials"),
    FeatureGatedKind(WebCertificate, WEB, "web certificates"),
)
_GATED_SERVICE_FEATURES: tuple[tuple[str, str, Callable[[ServiceSpec], object]], ...] = (
    (SCHEDULES, "schedules", attrgetter("schedule")),
    (INTERVAL_SCHEDULES, "@every schedules", lambda spec: spec.schedule and is_interval_schedule(spec.schedule)),
    (AUTOSCALE, "autoscaling", attrgetter("autoscale")),
    (CANARY, "canary updates", attrgetter("canary")),
    (ROUTE_OPTIONS, "newer route options", uses_gated_route_options),
    (MANUAL_FAILOVER, "manual failover", uses_manual_failover),
)


def find_outdated_manager(view: StoreView, field: str) -> str:
    """Return the name of a manager that does not advertise the feature `field` (common/model/feature_gates.py), or "".

    A manager that has reported nothing yet has just joined and is ignored. A manager on the current version is named only as a last
    resort: an older manager may have dropped its feature flags while relaying its description.
    """
    managers = (node.description for node in view.all(Node) if node.spec.role == "manager")
    older = [m for m in managers if m.engine.engine_version and field not in m.features]
    return min(older, key=lambda m: m.engine.engine_version == NODE_VERSION).hostname if older else ""


def check_managers_support(view: StoreView, field: str, label: str) -> None:
    """Raise Conflict if a manager lacks the feature `field`. `label` names the feature in the message."""
    if older := find_outdated_manager(view, field):
        raise Conflict(
            f"manager {older} runs an older release that does not support {label}: upgrade it first",
            code=ErrorCode.OUTDATED_MANAGER,
        )


def check_service_features(view: StoreView, spec: ServiceSpec, old: ServiceSpec) -> None:
    """Raise Conflict if `spec`, which replaces `old`, uses a feature that a manager would ignore."""
    for field, label, uses in _GATED_SERVICE_FEATURES:
        if uses(spec) and not (field == CANARY and uses(old)):
            check_managers_support(view, field, label)


def describe_unreadable_objects(view: StoreView, features: Collection[str]) -> str:
    """Describe the objects that a manager with only these features cannot read, such as "users (anna, bert)", or return ""."""
    parts = []
    for kind, field, label in GATED_KINDS:
        if field not in features and (names := [item.spec.name for item in view.all(kind)]):
            parts.append(f"{label} ({summarize_names(names)})")
    return " and ".join(parts)


def describe_ignored_settings(view: StoreView, features: Collection[str]) -> str:
    """Describe the settings that a manager with only these features would silently ignore, such as "schedules (backup)"."""
    parts = []
    for field, label, uses in _GATED_SERVICE_FEATURES:
        if field not in features and (names := [item.spec.name for item in view.all(Service) if uses(item.spec)]):
            parts.append(f"{label} ({summarize_names(names)})")
    if OPERATIONS not in features and (names := [restore.volume for restore in active_restores(view)]):
        parts.append(f"in-place restores ({summarize_names(names)})")
    parts += _describe_ignored_follow_users(view, features)
    parts += _describe_ignored_env_files(view, features)
    if REBALANCING not in features and any(item.auto_rebalance or item.rebalancing_since for item in view.all(Cluster)):
        parts.append("rebalancing (swarm update --rebalance)")
    if DATA_PATH_ENCRYPTION not in features and any(item.data_path_encryption for item in view.all(Cluster)):
        parts.append("encryption of all networks (swarm update --data-path-encryption)")
    if CLUSTER_BACKUPS not in features and any(item.backup_plan for item in view.all(Cluster)):
        parts.append("scheduled cluster backups (cluster backup-schedule)")
    return " and ".join(parts)


def _describe_ignored_follow_users(view: StoreView, features: Collection[str]) -> list[str]:
    if STACK_BUILDS in features:
        return []
    names = [stack.spec.name for stack in view.all(Stack) if stack.follow and stack.follow.user]
    return [f"users of followed stacks ({summarize_names(names)})"] if names else []


def _describe_ignored_env_files(view: StoreView, features: Collection[str]) -> list[str]:
    if ENV_FILES in features:
        return []
    records = view.all(StackVariables)
    names = [record.spec.name for record in records if any(each.file not in ("", DOTENV) for each in record.variables)]
    return [f"imported env files ({summarize_names(names)})"] if names else []


def deleted_last_gated_object(view: StoreView, event: CommitEvent) -> bool:
    """Return whether the event deleted the last object of a gated kind, so that only the log still contains that kind."""
    deleted: set[Any] = {type(change.before) for change in event.changes if change.after is None}
    return any(gated.kind in deleted and not view.count(gated.kind) for gated in GATED_KINDS)


def check_new_manager_features(view: StoreView, subject: str, features: Collection[str]) -> None:
    """Raise Conflict if a prospective manager could not read the state, or would ignore service settings as the leader."""
    if text := " and ".join(
        filter(None, (describe_unreadable_objects(view, features), describe_ignored_settings(view, features)))
    ):
        raise Conflict(
            f"{subject} runs an older release that does not support {text}: upgrade it first, or remove them"
        )
