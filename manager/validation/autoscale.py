"""Protects the replica count of an autoscaled service."""

from __future__ import annotations

from common.errors import Conflict
from common.model import Service, ServiceSpec
from manager.state.tasks.slots import desired_replicas


def check_manual_scaling(service: Service, spec: ServiceSpec, version: int) -> None:
    """Raise Conflict if a client changes the replica count of an autoscaled service.

    A client that read the service before the last scaling is not rejected, because it only echoes a stale count.
    """
    rule = service.spec.autoscale
    if (
        rule
        and spec.autoscale
        and version > service.scaled_at
        and desired_replicas(spec.mode) != desired_replicas(service.spec.mode)
    ):
        raise Conflict(
            f"service {spec.name} is autoscaled between {rule.min} and {rule.max} tasks: change the range with `shoal "
            f"service update --autoscale min=N,max=N {spec.name}`, or disable it with `--autoscale none`",
            ("service", service.id),
        )
