"""Decides whether a task restarts although its `shoal up` service declares no restart policy.

A database must come back after a crash, but a restore must never run twice. A task restarts if all of these hold:

1. The service's files omit the policy, and it is not deployed to a development node.
2. It has a writable volume or host directory.
3. It has `listening_ports`. A job has none, and neither has a service that another one awaits to complete.
4. The task's own version has listened. The ports outlast an update, which may have replaced the server's command with a tool's.
5. The task has failed, instead of exiting with 0.

A task that a clean shutdown, a drain or a failover stops has not exited, so it is replaced whatever its policy.
"""

from __future__ import annotations

from common.compose.names import DEFAULT_RESTART_LABEL
from common.compose.runtime_policy import runtime_policy
from common.model import ContainerSpec, Service, ServiceSpec, Task, TaskState
from common.specs.bind_mounts import writable_host_paths


def restarts_by_default(service: Service, task: Task) -> bool:
    """Return whether the exited `task` is replaced."""
    if not can_restart_by_default(service.spec) or not service.listening_ports:
        return False

    report = task.status.network_use
    has_listened = report is not None and bool(report.ports)
    is_server_version = has_listened or task.spec_version.index == service.listening_version
    return is_server_version and task.status.state is not TaskState.COMPLETE


def can_restart_by_default(spec: ServiceSpec) -> bool:
    """Return whether rules 1 and 2 hold."""
    policy = runtime_policy(spec.labels)
    is_on_server = policy.restarts_as_container and not policy.follows_restart_policy_at_boot
    if not is_on_server or DEFAULT_RESTART_LABEL not in spec.labels:
        return False

    mounts = (spec.task_template.container_spec or ContainerSpec()).mounts
    has_volume = any(mount.type == "volume" and not mount.read_only for mount in mounts)
    return has_volume or bool(writable_host_paths(spec.task_template))
