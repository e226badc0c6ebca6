"""Provides helpers for autoscaled services: their replica count, and whether a request wakes them."""

from __future__ import annotations

from msgspec.structs import replace

from common.model import ServiceMode, ServiceSpec
from common.model.service import Replicated
from common.web.service_routes import all_web_routes
from manager.state.tasks.slots import desired_replicas


def with_replica_count(spec: ServiceSpec, count: int) -> ServiceSpec:
    return replace(spec, mode=ServiceMode(replicated=Replicated(replicas=count)))


def preserve_autoscaled_replicas(before: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` with its replica count clamped to the autoscaling limits.

    If autoscaling was already enabled, the current count is preserved, so that a compose file or a stale spec cannot undo
    scaling.
    """
    rule = spec.autoscale
    if rule is None:
        return spec
    count = desired_replicas((before if before.autoscale else spec).mode) or 0
    return with_replica_count(spec, min(max(count, rule.min), rule.max))


def wakes_on_request(spec: ServiceSpec) -> bool:
    """Return whether the service can scale to zero and is woken by a request to one of its routes."""
    return spec.autoscale is not None and not spec.autoscale.min and bool(all_web_routes(spec))
