"""Provides helpers for autoscaled services: their replica count, and the baseline for measuring utilization."""

from __future__ import annotations

from urllib.parse import urlsplit

from msgspec.structs import replace

from common.model import Autoscale, ServiceMode, ServiceSpec, TaskSpec
from common.model.service import Limit, Replicated, Reservation, ResourceRequirements
from common.web.service_routes import all_web_routes
from manager.state.tasks.slots import desired_replicas

NANO_CPUS_PER_CORE = 10**9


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


def is_per_task_metric(rule: Autoscale) -> bool:
    """Return whether the metric is scraped from each task separately."""
    return urlsplit(rule.url).hostname == "localhost"


def wakes_on_request(spec: ServiceSpec) -> bool:
    """Return whether the service can scale to zero and is woken by a request to one of its routes."""
    return spec.autoscale is not None and not spec.autoscale.min and bool(all_web_routes(spec))


def utilization_baseline(template: TaskSpec) -> tuple[int, int]:
    """Return the NanoCPUs and bytes of memory that count as 100% utilization for a task.

    Each is the reservation, or else the limit. The fallbacks are one CPU and 0 bytes.
    """
    resources = template.resources or ResourceRequirements()
    reserved, limit = resources.reservations or Reservation(), resources.limits or Limit()
    return reserved.nano_cpus or limit.nano_cpus or NANO_CPUS_PER_CORE, reserved.memory_bytes or limit.memory_bytes
