"""Warns about settings that admission accepts but that will not have the effect that the user expects."""

from __future__ import annotations

from collections.abc import Iterator

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import ServiceSpec
from manager.scheduling.scheduler.placement import spread_preference_warnings
from manager.scheduling.scheduler.volume_topology import replication_warnings
from manager.state.volumes import shared_volume_warnings
from manager.store.base import StoreView
from manager.validation.ignored_settings import ignored_setting_warnings
from manager.validation.traefik import traefik_label_warnings


def spec_warnings(view: StoreView, spec: ServiceSpec) -> Iterator[str]:
    """Yield the warnings for an admitted spec. Creates, updates, rollbacks, deploys and their plans all report them."""
    yield from spread_preference_warnings(spec.task_template)
    yield from ignored_setting_warnings(view, spec)
    yield from _restart_policy_warnings(spec)
    yield from replication_warnings(view, spec)
    yield from shared_volume_warnings(view, spec)
    yield from traefik_label_warnings(view, spec)


def _restart_policy_warnings(spec: ServiceSpec) -> Iterator[str]:
    policy = spec.task_template.restart_policy
    defaults = ("", "any", "none") if COMPOSE_MODE_LABEL in spec.labels else ("", "any")
    if spec.autoscale and policy and (policy.max_attempts or policy.condition not in defaults):
        yield "the restart condition and attempt limit have no effect: an autoscaled service replaces every task that exits"
