"""Defines what an autoscaling rule measures."""

from __future__ import annotations

from urllib.parse import urlsplit

from common.model import Autoscale, TaskSpec
from common.model.service import Limit, Reservation, ResourceRequirements

NANO_CPUS_PER_CORE = 10**9


def is_per_task_metric(rule: Autoscale) -> bool:
    """Return whether the metric is scraped from each task separately."""
    return urlsplit(rule.url).hostname == "localhost"


def utilization_baseline(template: TaskSpec) -> tuple[int, int]:
    """Return the NanoCPUs and bytes of memory that count as 100% utilization for a task.

    Each is the reservation, or else the limit. The fallbacks are one CPU and 0 bytes.
    """
    resources = template.resources or ResourceRequirements()
    reserved, limit = resources.reservations or Reservation(), resources.limits or Limit()
    return reserved.nano_cpus or limit.nano_cpus or NANO_CPUS_PER_CORE, reserved.memory_bytes or limit.memory_bytes
