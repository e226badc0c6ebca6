"""Services whose number of tasks follows the load: which number they have, and what their tasks' use is measured against."""

from __future__ import annotations

from urllib.parse import urlsplit

from msgspec.structs import replace

from common.model import Autoscale, ServiceMode, ServiceSpec, TaskSpec
from common.model.service import Limit, Replicated, Reservation, ResourceRequirements
from common.webaddresses import all_routes
from manager.state.slots import desired_replicas

NANO_CPUS_PER_CORE = 10**9  # as NanoCPUs


def with_replica_count(spec: ServiceSpec, number: int) -> ServiceSpec:
    return replace(spec, mode=ServiceMode(replicated=Replicated(replicas=number)))


def preserve_autoscaled_replicas(before: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    """`spec` with a number that its rule allows: the present one, where that follows the load already. Neither a file nor a client that
    sends back what it read an hour ago undoes what the load asked for."""
    rule = spec.autoscale
    if rule is None:
        return spec
    number = desired_replicas((before if before.autoscale else spec).mode) or 0
    return with_replica_count(spec, min(max(number, rule.min), rule.max))


def is_per_task_metric(rule: Autoscale) -> bool:
    """Whether each task says a number of its own."""
    return urlsplit(rule.url).hostname == "localhost"


def wakes_on_request(spec: ServiceSpec) -> bool:
    """Whether it may have no task, and gets one when somebody asks for one of its web addresses."""
    return spec.autoscale is not None and not spec.autoscale.min and bool(all_routes(spec))


def utilization_baseline(template: TaskSpec) -> tuple[int, int]:
    """What 100 % are of a task's processors (in billionths) and memory (in bytes): what it reserves, or else its limit. Without both it is
    one processor, and 0 bytes."""
    resources = template.resources or ResourceRequirements()
    reserved, limit = resources.reservations or Reservation(), resources.limits or Limit()
    return reserved.nano_cpus or limit.nano_cpus or NANO_CPUS_PER_CORE, reserved.memory_bytes or limit.memory_bytes
