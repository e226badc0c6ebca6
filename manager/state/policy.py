"""Resolves how a service is updated and rolled back."""

from __future__ import annotations

from msgspec.structs import asdict, replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import SECOND, Service, UpdateConfig
from common.model.base import Spec


class UpdatePolicy(UpdateConfig, frozen=True, kw_only=True):
    ready_deadline: int = 300 * SECOND
    has_trial: bool = False


class ServicePolicy(Spec, frozen=True, kw_only=True):
    tracks_stable_version: bool
    update: UpdatePolicy
    rollback: UpdatePolicy


def service_policy(service: Service) -> ServicePolicy:
    spec = service.spec
    is_project = COMPOSE_MODE_LABEL in spec.labels
    update = _resolve(spec.update_config)
    if is_project and spec.update_config is None:
        update = UpdatePolicy(has_trial=True, failure_action="rollback")
    return ServicePolicy(tracks_stable_version=is_project, update=update, rollback=_resolve(spec.rollback_config))


def _resolve(config: UpdateConfig | None) -> UpdatePolicy:
    policy = UpdatePolicy(**asdict(config or UpdateConfig()))
    return policy if policy.monitor else replace(policy, monitor=UpdateConfig().monitor)
