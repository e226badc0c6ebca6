"""Protects mixed-version clusters: a manager cannot apply a log that contains object kinds unknown to its release."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, NamedTuple

from common.compose.variables import is_project_key
from common.errors import Conflict
from common.model import (
    BackupTarget,
    Cluster,
    ClusterCredentials,
    Node,
    Preview,
    PreviewGroup,
    Receiver,
    Service,
    SlotPin,
    Stack,
    StackVariables,
    User,
    VolumePlacement,
    WebCertificate,
)
from common.model.feature_gates import (
    BASELINE_FEATURES,
    DASHBOARD_DOMAIN,
    ENV_FILES,
    GIT_LOGINS,
    HEALTH_URL,
    HEARTBEAT_RECEIVERS,
    MAINTENANCE,
    OPERATIONS,
    PREVIEWS,
    SIDECARS,
    STACK_BUILDS,
    STACK_VARIABLES,
    STACK_WEBHOOKS,
    STRICT_STACKS,
    VARIABLE_REFERENCES,
)
from common.model.receiver import HEARTBEAT
from common.reasons import ErrorCode
from common.version import NODE_VERSION, describe_unsupported_release
from manager.state.lookup import summarize_names
from manager.state.volumes.volume_restores import active_restores
from manager.state.web.dashboard_domain import list_dashboard_hostnames
from manager.store.base import CommitEvent, StoreView


class FeatureGatedKind(NamedTuple):
    """An object kind that older releases lack. Managers advertise `feature` (common/model/feature_gates.py) if they have it."""

    kind: type[Any]
    feature: str | None  # None if every supported release has the kind, which `cluster forget` still reports
    label: str


GATED_KINDS = (
    FeatureGatedKind(Stack, None, "stack revisions"),
    FeatureGatedKind(VolumePlacement, None, "volume placements"),
    FeatureGatedKind(SlotPin, None, "pinned tasks"),
    FeatureGatedKind(StackVariables, STACK_VARIABLES, "stored variables"),
    FeatureGatedKind(PreviewGroup, PREVIEWS, "preview groups"),
    FeatureGatedKind(Preview, PREVIEWS, "previews"),
    FeatureGatedKind(User, None, "users"),
    FeatureGatedKind(Receiver, None, "notification receivers"),
    FeatureGatedKind(BackupTarget, None, "backup targets"),
    FeatureGatedKind(ClusterCredentials, None, "registry credentials"),
    FeatureGatedKind(WebCertificate, None, "web certificates"),
)


def check_release_supported(hostname: str, features: Collection[str]) -> None:
    """Raise Conflict if a node with these features is too old to be in the cluster."""
    if not {*BASELINE_FEATURES} <= {*features}:
        raise Conflict(describe_unsupported_release(f"node {hostname}"))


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


def check_nodes_support_previews(view: StoreView) -> None:
    """Raise Conflict if a node would neither confine a preview's builds nor delete its data."""
    nodes = [node.description for node in view.all(Node) if node.description.engine.engine_version]
    if older := sorted(node.hostname for node in nodes if PREVIEWS not in node.features):
        raise Conflict(
            f"previews need all nodes upgraded, but an older release runs on {summarize_names(older)}: "
            "run `shoal cluster upgrade`"
        )


def check_new_node_features(view: StoreView, hostname: str, features: Collection[str]) -> None:
    """Raise Conflict if a node that wants to join is too old for this cluster."""
    check_release_supported(hostname, features)
    if PREVIEWS not in features and (groups := describe_objects(view, [PreviewGroup])):
        raise Conflict(f"node {hostname} runs an older release that does not support {groups}: upgrade it first")
    if DASHBOARD_DOMAIN not in features and (domain := describe_dashboard_domain(view)):
        raise Conflict(f"node {hostname} runs an older release that does not support {domain}: upgrade it first")


def describe_dashboard_domain(view: StoreView) -> str:
    """Describe the domain, or return "" once it is disabled and its key is deleted."""
    certified = {each.spec.names[0] for each in view.all(WebCertificate) if each.dashboard_domain_id}
    names = sorted(list_dashboard_hostnames(view) | certified)
    return f"the dashboard's domain ({summarize_names(names)})" if names else ""


def describe_unreadable_objects(view: StoreView, features: Collection[str]) -> str:
    """Describe the objects that a manager with only these features cannot read, such as "stored variables (shop)", or return ""."""
    return describe_objects(view, [kind for kind, feature, _ in GATED_KINDS if feature and feature not in features])


def describe_objects(view: StoreView, kinds: Collection[type[Any]]) -> str:
    """Describe the stored objects of some gated kinds, or return "" if there are none."""
    parts = []
    for kind, _, label in GATED_KINDS:
        if kind in kinds and (names := [item.spec.name for item in view.all(kind)]):
            parts.append(f"{label} ({summarize_names(names)})")
    return " and ".join(parts)


def describe_ignored_settings(view: StoreView, features: Collection[str]) -> str:
    """Describe the settings that a manager with only these features would silently ignore, such as "in-place restores (data)"."""
    parts = []
    if OPERATIONS not in features and (names := [restore.volume for restore in active_restores(view)]):
        parts.append(f"in-place restores ({summarize_names(names)})")
    if MAINTENANCE not in features and (names := [each.spec.name for each in view.all(Service) if each.maintenance]):
        parts.append(f"services in maintenance ({summarize_names(names)})")
    if HEALTH_URL not in features and any(cluster.web.health_port for cluster in view.all(Cluster)):
        parts.append("health ports")
    if DASHBOARD_DOMAIN not in features and (domain := describe_dashboard_domain(view)):
        parts.append(domain)
    parts += _describe_ignored_heartbeats(view, features)
    parts += _describe_ignored_follow_users(view, features)
    parts += _describe_ignored_git_logins(view, features)
    parts += _describe_ignored_webhooks(view, features)
    parts += _describe_ignored_env_files(view, features)
    parts += _describe_ignored_references(view, features)
    parts += _describe_ignored_strict_stacks(view, features)
    parts += _describe_ignored_sidecars(view, features)
    return " and ".join(parts)


def _describe_ignored_heartbeats(view: StoreView, features: Collection[str]) -> list[str]:
    if HEARTBEAT_RECEIVERS in features:
        return []
    names = [receiver.spec.name for receiver in view.all(Receiver) if receiver.spec.form == HEARTBEAT]
    return [f"heartbeat receivers ({summarize_names(names)})"] if names else []


def _describe_ignored_sidecars(view: StoreView, features: Collection[str]) -> list[str]:
    names = [] if SIDECARS in features else sorted(view.sizes(Service, "sidecar_stack"))
    return [f"shared namespaces ({summarize_names(names)})"] if names else []


def _describe_ignored_strict_stacks(view: StoreView, features: Collection[str]) -> list[str]:
    if STRICT_STACKS in features:
        return []
    names = [record.spec.name for record in view.all(StackVariables) if record.is_strict]
    return [f"strict stacks ({summarize_names(names)})"] if names else []


def _describe_ignored_follow_users(view: StoreView, features: Collection[str]) -> list[str]:
    if STACK_BUILDS in features:
        return []
    names = [stack.spec.name for stack in view.all(Stack) if stack.follow and stack.follow.user]
    return [f"users of followed stacks ({summarize_names(names)})"] if names else []


def _describe_ignored_git_logins(view: StoreView, features: Collection[str]) -> list[str]:
    if GIT_LOGINS in features:
        return []
    names = [stack.spec.name for stack in view.all(Stack) if stack.sealed_login]
    return [f"user names in Git URLs ({summarize_names(names)})"] if names else []


def _describe_ignored_webhooks(view: StoreView, features: Collection[str]) -> list[str]:
    if STACK_WEBHOOKS in features:
        return []
    names = [stack.spec.name for stack in view.all(Stack) if stack.webhook_secret]
    return [f"webhooks of stacks ({summarize_names(names)})"] if names else []


def _describe_ignored_env_files(view: StoreView, features: Collection[str]) -> list[str]:
    if ENV_FILES in features:
        return []
    names = [
        record.spec.name
        for record in view.all(StackVariables)
        if not all(is_project_key(each.key) for each in record.variables)
    ]
    return [f"imported env files ({summarize_names(names)})"] if names else []


def _describe_ignored_references(view: StoreView, features: Collection[str]) -> list[str]:
    if VARIABLE_REFERENCES in features:
        return []
    records = view.all(StackVariables)
    names = [record.spec.name for record in records if any(each.sealed_expressions for each in record.variables)]
    return [f"references between stored variables ({summarize_names(names)})"] if names else []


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
