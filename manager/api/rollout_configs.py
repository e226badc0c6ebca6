"""Shows a service's `UpdateConfig` and `RollbackConfig` to clients, so that a client that sends the spec back sets no key by accident."""

from __future__ import annotations

from msgspec.structs import replace

from common.compose.rollout_config import declared_config, keeps_omitted_defaults, with_defaults
from common.model import Service, ServiceSpec, UpdateConfig
from common.model.service_policy import ServicePolicy, UpdatePolicy
from manager.state.services.policy import service_policy


def with_shown_configs(spec: ServiceSpec, policy: ServicePolicy | None = None) -> ServiceSpec:
    """Return the spec as clients see it. With its `policy`, the omitted keys are filled in."""
    return replace(
        spec,
        update_config=_show_config(spec, spec.update_config, policy.update if policy else None),
        rollback_config=_show_config(spec, spec.rollback_config, policy.rollback if policy else None),
    )


def _show_config(spec: ServiceSpec, config: UpdateConfig | None, policy: UpdatePolicy | None) -> UpdateConfig | None:
    declared = declared_config(spec, config)
    if policy is not None:
        defaults = UpdateConfig(failure_action=policy.failure_action, monitor=policy.monitor, order=policy.order)
        return with_defaults(declared, defaults)

    # To set one key of a missing config, Docker's CLI creates one with a parallelism of 0, which replaces all tasks together.
    is_job = spec.mode.replicated_job is not None or spec.mode.global_job is not None
    needs_placeholder = keeps_omitted_defaults(spec) and not is_job
    return declared if config is not None or needs_placeholder else None


def without_shown_defaults(service: Service, requested: ServiceSpec) -> ServiceSpec:
    """Return `requested` without the defaults that a client has only sent back, as Docker's Python SDK does to scale a service."""
    stored = service.spec
    if not keeps_omitted_defaults(stored):
        return requested

    shown = with_shown_configs(stored, service_policy(service))
    if (requested.update_config, requested.rollback_config) == (shown.update_config, shown.rollback_config):
        return replace(requested, update_config=stored.update_config, rollback_config=stored.rollback_config)
    return replace(
        requested,
        update_config=_without_placeholder(requested.update_config),
        rollback_config=_without_placeholder(requested.rollback_config),
    )


def _without_placeholder(config: UpdateConfig | None) -> UpdateConfig | None:
    return None if config == UpdateConfig() else config
