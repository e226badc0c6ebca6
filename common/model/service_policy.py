"""Defines a service's update rules with all defaults resolved (manager/state/services/policy.py). Durations are in nanoseconds."""

from __future__ import annotations

from common.model.base import Spec

START_FIRST = "start-first"
STOP_FIRST = "stop-first"


class UpdatePolicy(Spec, frozen=True, kw_only=True):
    """Governs an update or a rollback. The first fields mean the same as in `UpdateConfig`."""

    parallelism: int = 1
    delay: int = 0
    monitor: int = 5 * 10**9
    max_failure_ratio: float = 0.0
    order: str = STOP_FIRST
    failure_action: str = "pause"
    is_configured: bool = False  # the user chose the order, so it applies even if the tasks turn out to have volumes
    has_trial: bool = False  # one new task must serve before any other is stopped


class BackendRole(Spec, frozen=True, kw_only=True):
    """Holds what version 0.4.0 inferred from a service's traffic. A policy with a role is no longer obeyed."""

    frontends: tuple[str, ...] = ()
    ports: tuple[int, ...] = ()
    can_overlap: bool = False
    holds_ports: bool = False


class ServicePolicy(Spec, frozen=True, kw_only=True):
    """`resolved_at` is the `Service.respecified_at` of the spec that the policy belongs to."""

    update: UpdatePolicy = UpdatePolicy()
    rollback: UpdatePolicy = UpdatePolicy()
    tracks_stable_version: bool = False
    ready_timeout: int = 0
    resolved_at: int = 0
    backend: BackendRole | None = None
