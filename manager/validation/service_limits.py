"""Checks a service spec against the limits in common/limits.py."""

from __future__ import annotations

from common import limits
from common.model import Node, Service, ServiceSpec
from manager.state.slots import desired_replicas
from manager.store.base import View


def check_service_limits(view: View, spec: ServiceSpec, service_id: str = "") -> None:
    """Raise InvalidArgument if the spec exceeds a cluster limit. Service `service_id` may keep its current task and volume counts."""
    job = spec.mode.replicated_job
    completions = (job.total_completions or 0) if job else 0
    limits.check_limit("completions", completions, f"job {spec.name} requests {completions} completions")
    nodes = view.count(Node)
    existing = view.get(Service, service_id)
    if (volumes := _count_volumes(spec)) > (_count_volumes(existing.spec) if existing else 0):
        limits.check_limit("volumes", volumes, f"service {spec.name} mounts {volumes} volumes")
    tasks = _max_tasks(spec, nodes)
    if existing is not None and tasks <= _max_tasks(existing.spec, nodes):
        return
    others = sum(_max_tasks(service.spec, nodes) for service in view.all(Service) if service.id != service_id)
    others_text = f" in addition to the {others} of other services" if others else ""
    description = f"service {spec.name} requests {tasks} tasks{others_text} in a cluster of {nodes} node{'s' if nodes > 1 else ''}"
    limits.check_limit("tasks_per_node", tasks + others, description, multiplier=max(nodes, 1))


def _count_volumes(spec: ServiceSpec) -> int:
    container = spec.task_template.container_spec
    return sum(mount.type == "volume" for mount in (container.mounts if container else ()))


def _max_tasks(spec: ServiceSpec, nodes: int) -> int:
    count = spec.autoscale.max if spec.autoscale else desired_replicas(spec.mode)
    return nodes if count is None else count
