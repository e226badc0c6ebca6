"""Tells which keys of an `update_config` or `rollback_config` count as set. manager/state/services/policy.py resolves the others."""

from __future__ import annotations

from msgspec.structs import replace

from common.compose.runtime_policy import runtime_policy
from common.model import SECOND, ServiceSpec, UpdateConfig

SWARM_DEFAULTS = UpdateConfig(failure_action="pause", monitor=5 * SECOND, order="stop-first")


def keeps_omitted_defaults(spec: ServiceSpec) -> bool:
    """Return whether an omitted key is treated as if the service had no config. Otherwise, it has Swarm's default."""
    policy = runtime_policy(spec.labels)
    return policy.guards_updates and not policy.replaces_despite_failure


def declared_config(spec: ServiceSpec, config: UpdateConfig | None) -> UpdateConfig:
    """Return what one of the spec's two configs declares. Its empty keys are left to the service's policy."""
    if config is None:
        return UpdateConfig()
    return config if keeps_omitted_defaults(spec) else with_defaults(config, SWARM_DEFAULTS)


def with_defaults(config: UpdateConfig | None, defaults: UpdateConfig) -> UpdateConfig:
    config = config or UpdateConfig()
    return replace(
        config,
        failure_action=config.failure_action or defaults.failure_action,
        monitor=config.monitor or defaults.monitor,
        order=config.order or defaults.order,
    )
