"""Defines a task's state machine as pure functions: the next status that the observations allow, and the next action.

States only move forward. A running container whose task is in a terminal state, for example because its node was presumed dead,
is stopped.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.compose.runtime_policy import ready_timeout, runtime_policy
from common.compose.unhealthy import keeps_running_unhealthy
from common.model import ContainerStatus, NetworkAttachment, Task, TaskState, TaskStatus
from common.model.stack import FilesGeneration
from common.model.stop_reason import StopReason
from common.model.task import LISTENING_UNHEALTHY_MESSAGE, RESTARTING_MESSAGE, UNHEALTHY_ERROR, PortStatus
from common.one_off import ONE_OFF_LABEL
from common.protocol.wire import Assignments
from common.reasons import Reason
from common.specs.devices import NVIDIA_RUNTIME
from worker.agent.base import ContainerPhase, ObservedContainer
from worker.agent.containers.exit_message import describe_oom_kill
from worker.agent.containers.slot_hostname import hostname_to_report
from worker.agent.readiness.readiness import PortReadiness
from worker.agent.tasks.actions import TaskAction, TaskActionKind

RELOAD_RETRY_DELAY = 5.0  # seconds


@dataclass
class TrackedTask:
    """Holds the worker's state for one task. `task` is None once it is unassigned and must be removed."""

    task: Task | None
    status: TaskStatus
    observed: ObservedContainer | None = None
    pending_action: TaskAction | None = None
    dependencies_ready: bool = True  # all of the task's dependencies are assigned
    unhealthy: bool = False
    is_rejoining: bool = False  # it is being stopped because a namespace that it shares was replaced
    was_ready: bool = False
    has_loaded: bool = False  # see worker/agent/readiness/loading_watch.py
    unverified_ports: tuple[int, ...] = ()  # its `predecessor_ports` when it became ready, until the next scan
    networks: tuple[str, ...] = ()
    files: tuple[str, ...] | None = None  # IDs of the container's secrets and configs; None if unknown
    reload_error: str = ""  # why the last update of these files failed, while the task was running
    project_files: dict[str, FilesGeneration] | None = None  # the generations that the host has adopted
    readiness: PortReadiness = field(default_factory=PortReadiness)

    @property
    def route_ports(self) -> tuple[int, ...]:
        if self.task is None or not self.task.route_ports or self.observed is None:
            return ()
        return tuple(filter(None, (port or self.observed.web_port for port in self.task.route_ports)))

    @property
    def request_ports(self) -> tuple[int, ...]:
        return self.route_ports or (self.task.backend_ports if self.task else ())

    @property
    def awaited_ports(self) -> tuple[int, ...]:
        """Return the ports that must accept connections before the task is ready. A health check takes their place."""
        observed, is_ready = self.observed, self.status.state is TaskState.RUNNING and self.status.healthy
        if is_ready or observed is None or observed.health or observed.phase is ContainerPhase.CREATED:
            return ()
        return () if self.has_own_network_stack else self.request_ports

    @property
    def required_ports(self) -> tuple[int, ...]:
        """Return the ports without which the task has failed."""
        return self.route_ports if self.task and self.task.backend_ports_optional else self.request_ports

    @property
    def checked_ports(self) -> tuple[int, ...]:
        """Return the ports to poll: the awaited ones, or those of a task whose health check has yet to pass."""
        if self.observed is None or self.observed.health in ("", "healthy"):
            return self.awaited_ports
        if self.has_own_network_stack or not self.tolerates_unhealthy:
            return ()
        if self.reports_early_ports:
            return self.request_ports
        is_decided = self.was_ready or self.status.reason == Reason.LISTENING_UNHEALTHY
        return () if is_decided else self.required_ports

    @property
    def reports_early_ports(self) -> bool:
        if self.task is None or self.observed is None or self.observed.is_stopping:
            return False
        return bool(self.task.backend_ports) and self.health == "starting"

    @property
    def early_ports(self) -> tuple[int, ...]:
        if self.task is None or not self.reports_early_ports:
            return ()
        opened = self.readiness.open_ports | self.readiness.other_ports
        return tuple(port for port in self.task.backend_ports if port in opened)

    @property
    def predecessor_ports(self) -> tuple[int, ...]:
        """Return the ports that a task without a route is expected to open."""
        if self.task is None or self.route_ports or self.has_own_network_stack:
            return ()
        return self.task.backend_ports

    @property
    def is_unhealthy_despite_listening(self) -> bool:
        unhealthy_at = self.status.up_since
        if unhealthy_at is None or self.health != "unhealthy" or self.awaited_ports or not self.checked_ports:
            return False
        return self.readiness.has_finished_starting(unhealthy_at)

    @property
    def may_be_loading(self) -> bool:
        """Return whether a `shoal up` task is ready without a health check, and has not been seen idle."""
        if self.has_loaded or self.task is None or self.observed is None or self.observed.health:
            return False
        is_ready = self.status.state is TaskState.RUNNING and self.status.healthy
        return is_ready and runtime_policy(self.task.service_annotations).guards_updates

    @property
    def reports_network_use(self) -> bool:
        if self.task is None or self.should_stop or self.status.state is not TaskState.RUNNING:
            return False
        has_address = any(attachment.addresses for attachment in self.task.networks_attachments)
        return has_address and runtime_policy(self.task.service_annotations).guards_updates

    @property
    def has_own_network_stack(self) -> bool:
        """Return whether the task uses a sandboxing runtime such as gVisor, whose sockets the kernel does not list."""
        spec = self.task.spec.container_spec if self.task and self.task.spec else None
        return spec is not None and spec.runtime not in ("", "runc", "crun", NVIDIA_RUNTIME)

    @property
    def health(self) -> str:
        """Return the result of the health check or of the port check, or "" if the task has neither."""
        ports = self.awaited_ports
        if not ports:
            return self.observed.health if self.observed else ""

        timeout = timedelta(seconds=ready_timeout(self.task.service_annotations if self.task else None))
        if self.route_ports:
            return self.readiness.health(ports, timeout)
        if self.required_ports:
            return self.readiness.backend_health(ports, timeout)
        return self.readiness.optional_backend_health(ports, timeout)

    @property
    def failure_details(self) -> str:
        """Return the reason for a port timeout, or else the container's last output."""
        if self.awaited_ports and self.health == "unhealthy":
            describe = self.readiness.describe_timeout if self.route_ports else self.readiness.describe_backend_timeout
            return describe(self.awaited_ports)
        return self.observed.exit_message if self.observed else ""

    @property
    def should_stop(self) -> bool:
        return self.task is None or self.task.desired_state.order >= TaskState.SHUTDOWN.order

    @property
    def follows_namespace_owner(self) -> bool:
        """Return whether the task waits for the owner of a shared namespace, and ends with it.

        On a development node, a job fails or continues instead.
        """
        return self.task is not None and (self.task.job_iteration is None or not _is_on_development_node(self.task))

    @property
    def awaited_service(self) -> str:
        return self.observed.awaited_service if self.observed and self.follows_namespace_owner else ""

    @property
    def has_lost_namespace(self) -> bool:
        is_observed = self.observed is not None and self.observed.has_lost_namespace
        return self.follows_namespace_owner and (is_observed or self.is_rejoining)

    @property
    def is_finished(self) -> bool:
        """Return whether the container is not running and will not run again."""
        active = self.pending_action is not None or (
            self.observed is not None and self.observed.phase is ContainerPhase.RUNNING
        )
        return self.status.state.terminal and not active

    @property
    def is_start_deferred(self) -> bool:
        """Return whether the container should be prepared but not started yet."""
        return self.task is not None and self.task.desired_state.order < TaskState.STARTING.order

    @property
    def tolerates_unhealthy(self) -> bool:
        """Return whether the container keeps running when its health check fails."""
        return self.task is not None and keeps_running_unhealthy(self.task.service_annotations, self.task.spec)

    @property
    def has_stale_project_files(self) -> bool:
        return self.task is not None and self.task.project_files != self.project_files

    @property
    def has_stale_secrets_or_configs(self) -> bool:
        """Return whether the container uses `on_change` and its secret or config files are out of date."""
        spec = self.task.spec.container_spec if self.task and self.task.spec else None
        return (
            bool(spec and spec.on_change) and self.dependencies_ready and secret_and_config_ids(self.task) != self.files
        )


def secret_and_config_ids(task: Task | None) -> tuple[str, ...]:
    spec = task.spec.container_spec if task and task.spec else None
    return (*(ref.secret_id for ref in spec.secrets), *(ref.config_id for ref in spec.configs)) if spec else ()


def are_dependencies_assigned(task: Task, assignments: Assignments) -> bool:
    """Return whether the task's secrets, configs, overlay networks and registry credentials are all assigned."""
    spec = task.spec.container_spec if task.spec else None
    if spec is None:
        return True
    return (
        all(ref.secret_id in assignments.secrets for ref in spec.secrets)
        and all(ref.config_id in assignments.configs for ref in spec.configs)
        and (not task.has_credentials or task.service_id in assignments.accounts)
        and all(a.network_id in assignments.networks for a in task.networks_attachments if _is_cluster_network(a))
    )


def _is_cluster_network(attachment: NetworkAttachment) -> bool:
    """Return whether the network arrives with the assignments. Node-local networks (host, none) do not."""
    return attachment.network is None or attachment.network.spec.driver == "overlay"


def next_status(tracked: TrackedTask, now: datetime) -> TaskStatus | None:
    """Return the next status that the observations allow, or None if the task cannot advance."""
    if tracked.status.state.terminal or tracked.task is None:
        return None
    if tracked.observed is None:
        return _advance_without_container(tracked, now)
    if tracked.observed.phase is ContainerPhase.CREATED:
        return _advance_created(tracked, now)
    if tracked.observed.phase is ContainerPhase.RUNNING:
        tracked.is_rejoining = tracked.has_lost_namespace
        return (
            _advance_running(tracked, now)
            or _report_early_ports(tracked)
            or _report_reload_error(tracked)
            or _report_log_server_error(tracked, tracked.observed)
            or _report_limit_counters(tracked, tracked.observed)
            or _report_hostname(tracked, tracked.observed)
        )
    return _advance_exited(tracked, now)


def _advance_without_container(tracked: TrackedTask, now: datetime) -> TaskStatus | None:
    state = tracked.status.state
    if tracked.pending_action is not None:
        return None
    if tracked.should_stop:
        return _shutdown_status(tracked, now)
    if state.order >= TaskState.READY.order:
        return _lost_container_status(tracked, now, "the task's container no longer exists")
    if state.order < TaskState.ACCEPTED.order:
        return build_task_status(tracked, TaskState.ACCEPTED, "accepted", now)
    if state is TaskState.ACCEPTED and tracked.dependencies_ready:
        return build_task_status(tracked, TaskState.PREPARING, "preparing", now)
    return None


def _advance_created(tracked: TrackedTask, now: datetime) -> TaskStatus | None:
    state = tracked.status.state
    if tracked.pending_action is not None:
        return None
    if tracked.should_stop:
        return _shutdown_status(tracked, now)
    if state.order < TaskState.READY.order:
        return build_task_status(tracked, TaskState.READY, "prepared", now)
    if state is TaskState.READY and not tracked.is_start_deferred:
        return _release_prepared(tracked, now)
    if state is TaskState.STARTING and tracked.awaited_service:
        return _report_owner_wait(tracked, now)
    if state is TaskState.RUNNING:
        return _lost_container_status(tracked, now, "the task's container is not running")
    return None


def _release_prepared(tracked: TrackedTask, now: datetime) -> TaskStatus | None:
    if tracked.awaited_service:
        return _report_owner_wait(tracked, now)
    spec = tracked.task.spec.container_spec if tracked.task and tracked.task.spec else None
    return _starting_status(tracked, now, awaits_hooks=bool(spec and spec.post_start))


def _starting_status(tracked: TrackedTask, now: datetime, *, awaits_hooks: bool) -> TaskStatus:
    if not awaits_hooks:
        return build_task_status(tracked, TaskState.STARTING, "starting", now)
    status = build_task_status(tracked, TaskState.STARTING, "waiting for post_start hooks", now)
    return status.with_reason(Reason.POST_START)


def _report_owner_wait(tracked: TrackedTask, now: datetime) -> TaskStatus | None:
    is_development = _is_on_development_node(tracked.task)
    goal = "run" if is_development else "run and be healthy"
    error = f"waiting for service {tracked.awaited_service} to {goal}, because it shares a namespace with it"
    if tracked.status.err == error:
        return None
    status = build_task_status(tracked, tracked.status.state, tracked.status.message, now, error)
    return status if is_development else status.with_reason(Reason.OWNER_WAIT)


def _is_on_development_node(task: Task | None) -> bool:
    return task is not None and runtime_policy(task.service_annotations).assumes_single_node


def _lost_container_status(tracked: TrackedTask, now: datetime, error: str) -> TaskStatus:
    return build_task_status(tracked, TaskState.FAILED, "lost", now, error).with_reason(Reason.CONTAINER_LOST)


def _advance_running(tracked: TrackedTask, now: datetime) -> TaskStatus | None:
    assert tracked.observed is not None
    if tracked.observed.failure:
        return _hook_failure_status(tracked, now)
    health = tracked.health
    healthy = health in ("", "healthy")
    err = ""
    reason = ""
    if health == "unhealthy" and tracked.tolerates_unhealthy:
        err = ": ".join(filter(None, (UNHEALTHY_ERROR, tracked.failure_details)))
        reason = Reason.PORT_TIMEOUT if tracked.awaited_ports else Reason.UNHEALTHY
    elif health == "unhealthy":
        tracked.unhealthy = True
    if tracked.status.state is not TaskState.RUNNING:
        if (healthy or err) and not tracked.should_stop:
            return build_task_status(tracked, TaskState.RUNNING, "started", now, err).with_reason(reason)
        if _needs_starting_status(tracked, has_error=bool(err)):
            return _starting_status(tracked, now, awaits_hooks=tracked.observed.is_post_start_pending)
        if tracked.awaited_ports and not healthy:
            message, reason = _describe_port_wait(tracked)
            if message != tracked.status.message:
                return build_task_status(tracked, TaskState.STARTING, message, now).with_reason(reason)
    if (tracked.status.healthy, bool(tracked.status.err)) != (healthy, bool(err)):
        return _changed_health_status(tracked, now, err, reason)
    if tracked.is_unhealthy_despite_listening:
        status = build_task_status(tracked, TaskState.RUNNING, LISTENING_UNHEALTHY_MESSAGE, now, err)
        return status.with_reason(Reason.LISTENING_UNHEALTHY)
    if tracked.status.container_status and tracked.status.has_writable_mount is None:  # an earlier release started it
        return replace(tracked.status, has_writable_mount=not tracked.observed.stateless)
    return None


def _describe_port_wait(tracked: TrackedTask) -> tuple[str, str]:
    """Return the status message and its reason."""
    ports = tracked.awaited_ports
    if tracked.route_ports:
        return tracked.readiness.describe_wait(ports), tracked.readiness.wait_reason(ports)
    return tracked.readiness.describe_backend_wait(ports), Reason.PORT_WAIT


def _needs_starting_status(tracked: TrackedTask, *, has_error: bool) -> bool:
    """Return whether the status misstates what a running container waits for. An error keeps its own reason."""
    assert tracked.observed is not None
    status = tracked.status
    if status.state.order < TaskState.STARTING.order or status.reason == Reason.OWNER_WAIT:
        return True
    return not has_error and tracked.observed.is_post_start_pending != (status.reason == Reason.POST_START)


def _changed_health_status(tracked: TrackedTask, now: datetime, err: str, reason: str) -> TaskStatus:
    before = tracked.status
    if before.state is not TaskState.RUNNING:
        return build_task_status(tracked, before.state, before.message, now, err).with_reason(reason or before.reason)
    if tracked.health == "starting":
        return build_task_status(tracked, before.state, RESTARTING_MESSAGE, now).with_reason(Reason.RESTARTING)
    return build_task_status(tracked, before.state, "started", now, err).with_reason(reason)


def _report_early_ports(tracked: TrackedTask) -> TaskStatus | None:
    ports = tracked.early_ports
    return replace(tracked.status, early_ports=ports) if ports != tracked.status.early_ports else None


def _report_reload_error(tracked: TrackedTask) -> TaskStatus | None:
    error = tracked.reload_error
    return replace(tracked.status, reload_error=error) if error != tracked.status.reload_error else None


def _report_log_server_error(tracked: TrackedTask, observed: ObservedContainer) -> TaskStatus | None:
    error = observed.log_server_error
    return replace(tracked.status, log_server_error=error) if error != tracked.status.log_server_error else None


def _report_limit_counters(tracked: TrackedTask, observed: ObservedContainer) -> TaskStatus | None:
    status = tracked.status
    if (status.memory_kills, status.failed_forks) == (observed.memory_kills, observed.failed_forks):
        return None
    return replace(status, memory_kills=observed.memory_kills, failed_forks=observed.failed_forks)


def _report_hostname(tracked: TrackedTask, observed: ObservedContainer) -> TaskStatus | None:
    """Add the hostname to a status that version 0.2.0 or earlier reported."""
    hostname = hostname_to_report(tracked.task, observed.hostname)
    return replace(tracked.status, hostname=hostname) if hostname != tracked.status.hostname else None


def _advance_exited(tracked: TrackedTask, now: datetime) -> TaskStatus:
    observed = tracked.observed
    assert observed is not None
    if tracked.unhealthy or _was_stopped_unhealthy(tracked):
        status = _exit_failure_status(tracked, now, UNHEALTHY_ERROR).with_reason(Reason.UNHEALTHY)
        return with_stop_reason(status, StopReason.PORT_TIMEOUT if tracked.awaited_ports else StopReason.UNHEALTHY)
    if observed.stopped_by_shutdown:
        status = _host_shutdown_status(tracked, now).with_reason(Reason.NODE_SHUT_DOWN)
        status = replace(status, err=observed.fencing_reason or status.err)
        return with_stop_reason(status, StopReason.NODE_SHUTDOWN)
    if observed.fencing_reason:
        # SHUTDOWN gets a fenced task replaced regardless of its restart policy.
        status = build_task_status(tracked, TaskState.SHUTDOWN, "shutdown", now, observed.fencing_reason)
        return with_stop_reason(status, StopReason.FENCED)
    if tracked.should_stop:
        return _shutdown_status(tracked, now)
    if observed.failure:
        return _hook_failure_status(tracked, now)
    if observed.exit_unknown:
        return _exit_failure_status(tracked, now, "its node failed").with_reason(Reason.NODE_FAILED)
    if observed.monitor_lost:
        status = _exit_failure_status(tracked, now, "killed because its monitor (conmon) died")
        return with_stop_reason(status, StopReason.MONITOR_LOST)
    if tracked.has_lost_namespace:
        return with_stop_reason(_lost_namespace_status(tracked, now), StopReason.NAMESPACE_LOST)
    if observed.manually_stopped:
        return with_stop_reason(_manual_stop_status(tracked, now), StopReason.CONTAINER_STOPPED)
    if observed.stopped_by_daemon and _is_one_off(tracked.task):
        return with_stop_reason(_exit_status(tracked, now), StopReason.CLIENT_DISCONNECTED)
    return _exit_status(tracked, now)


def _lost_namespace_status(tracked: TrackedTask, now: datetime) -> TaskStatus:
    """Return a status that gets a service's task replaced, and leaves an interrupted job to its restart policy."""
    assert tracked.task is not None
    assert tracked.observed is not None
    if tracked.task.job_iteration is None:
        return build_task_status(tracked, TaskState.SHUTDOWN, "its shared namespace has ended", now)
    if not tracked.observed.stopped_by_daemon:
        return _exit_status(tracked, now)
    error = "interrupted, because the service whose namespace it shares has stopped"
    return build_task_status(tracked, TaskState.FAILED, "failed", now, error)


def _was_stopped_unhealthy(tracked: TrackedTask) -> bool:
    """Return whether a daemon stopped the unhealthy container, and was restarted before it could report the exit."""
    assert tracked.observed is not None
    if tracked.should_stop or tracked.tolerates_unhealthy or tracked.observed.fencing_reason:
        return False
    return tracked.observed.stopped_by_daemon and tracked.observed.health == "unhealthy"


def with_stop_reason(status: TaskStatus, reason: StopReason) -> TaskStatus:
    return replace(status, stop_reason=reason.value)


def _shutdown_status(tracked: TrackedTask, now: datetime) -> TaskStatus:
    """Return the status of a task that `should_stop`."""
    status = build_task_status(tracked, TaskState.SHUTDOWN, "shutdown", now)
    return replace(status, stop_reason=tracked.task.stop_reason if tracked.task else "")


def _hook_failure_status(tracked: TrackedTask, now: datetime) -> TaskStatus:
    assert tracked.observed is not None
    status = build_task_status(tracked, TaskState.FAILED, "failed", now, tracked.observed.failure)
    return with_stop_reason(status, StopReason.POST_START_FAILED)


def _exit_status(tracked: TrackedTask, now: datetime) -> TaskStatus:
    assert tracked.observed is not None
    if tracked.observed.exit_code == 0:
        return build_task_status(tracked, TaskState.COMPLETE, "finished", now)
    reason = describe_oom_kill(tracked.observed.memory_kills) if tracked.observed.oom_killed else ""
    return _exit_failure_status(tracked, now, reason)


def _is_one_off(task: Task | None) -> bool:
    return task is not None and ONE_OFF_LABEL in (task.service_annotations or {})


def _honors_manual_stop(task: Task | None, observed: ObservedContainer) -> bool:
    if task is None or _is_one_off(task):  # those never restart
        return False
    policy = runtime_policy(task.service_annotations)
    return policy.honors_manual_stops if observed.is_held else policy.honors_manual_kills


def _manual_stop_status(tracked: TrackedTask, now: datetime) -> TaskStatus:
    """Keep the outcome, so that an interrupted migration does not count as completed."""
    assert tracked.observed is not None
    if not _honors_manual_stop(tracked.task, tracked.observed):
        return _exit_status(tracked, now)

    if tracked.observed.exit_code == 0:
        status = build_task_status(tracked, TaskState.COMPLETE, "stopped by a user", now)
    else:
        status = _exit_failure_status(tracked, now, "stopped by a user")
    return status.with_reason(Reason.STOPPED_BY_USER)


def _host_shutdown_status(tracked: TrackedTask, now: datetime) -> TaskStatus:
    """Return a status that gets a service's task replaced, and leaves an interrupted job to its restart policy."""
    if tracked.should_stop:
        return _shutdown_status(tracked, now)
    if tracked.task is not None and tracked.task.job_iteration is not None:
        return build_task_status(tracked, TaskState.FAILED, "failed", now, "interrupted by a shutdown of its node")
    return build_task_status(tracked, TaskState.SHUTDOWN, "node was shut down", now)


def _exit_failure_status(tracked: TrackedTask, now: datetime, reason: str) -> TaskStatus:
    assert tracked.observed is not None
    text = ": ".join(
        filter(None, (f"task: non-zero exit ({tracked.observed.exit_code})", reason, tracked.failure_details))
    )
    return build_task_status(tracked, TaskState.FAILED, "failed", now, text).with_reason(Reason.NONZERO_EXIT)


def next_action(tracked: TrackedTask) -> TaskActionKind | None:
    """Return the action that moves the container toward its desired state, or None if there is nothing to do now."""
    phase = tracked.observed.phase if tracked.observed is not None else None
    if phase is ContainerPhase.RUNNING:
        return _next_action_while_running(tracked)
    if tracked.task is None:
        return TaskActionKind.REMOVE
    if phase is None and tracked.status.state is TaskState.PREPARING and tracked.dependencies_ready:
        return TaskActionKind.PREPARE
    if phase is ContainerPhase.CREATED and tracked.status.state is TaskState.STARTING and not tracked.awaited_service:
        if tracked.has_stale_project_files:
            return TaskActionKind.DELIVER
        return TaskActionKind.RENEW if tracked.has_stale_secrets_or_configs else TaskActionKind.START
    return None


def _next_action_while_running(tracked: TrackedTask) -> TaskActionKind | None:
    if tracked.should_stop or tracked.is_rejoining or tracked.unhealthy or tracked.status.state.terminal:
        return TaskActionKind.STOP
    if tracked.has_stale_secrets_or_configs and not tracked.reload_error:
        return TaskActionKind.RENEW
    if tracked.has_stale_project_files:
        return TaskActionKind.DELIVER
    if tracked.checked_ports:
        return TaskActionKind.CHECK_PORTS
    return TaskActionKind.RENEW if tracked.has_stale_secrets_or_configs else None  # retries come last


def build_action(kind: TaskActionKind, task_id: str, tracked: TrackedTask) -> TaskAction:
    match kind:
        case TaskActionKind.RENEW if tracked.reload_error:
            return TaskAction(kind, task_id, tracked.task, delay=RELOAD_RETRY_DELAY)
        case TaskActionKind.PREPARE | TaskActionKind.RENEW | TaskActionKind.DELIVER:
            return TaskAction(kind, task_id, tracked.task)
        case TaskActionKind.CHECK_PORTS:
            return TaskAction(kind, task_id, ports=tracked.checked_ports, delay=tracked.readiness.next_check_delay)
        case TaskActionKind.STOP:
            return TaskAction(kind, task_id, ports=tracked.route_ports)
    return TaskAction(kind, task_id)


def build_task_status(tracked: TrackedTask, state: TaskState, message: str, now: datetime, err: str = "") -> TaskStatus:
    observed, up_since = tracked.observed, _up_since(tracked.status, state, now)
    reason = Reason.OTHER if err else ""
    if observed is None:
        container = tracked.status.container_status
        return TaskStatus(
            timestamp=now, state=state, message=message, err=err, container_status=container, up_since=up_since
        ).with_reason(reason)
    return TaskStatus(
        timestamp=now,
        state=state,
        message=message,
        err=err,
        container_status=ContainerStatus(
            container_id=observed.container_id, pid=observed.pid, exit_code=observed.exit_code
        ),
        port_status=PortStatus(ports=list(observed.ports)) if observed.ports else None,
        network_use=tracked.status.network_use,
        unopened_ports=tracked.status.unopened_ports,
        finishing="" if state.terminal else tracked.status.finishing,
        was_killed=observed.was_killed and state.terminal,
        web_port=observed.web_port,
        hostname=hostname_to_report(tracked.task, observed.hostname),
        dns_name=observed.dns_name if tracked.task and tracked.task.networks_attachments else "",
        volume_paths=observed.volume_paths if _retains_data(tracked.task) else None,
        restore_error=observed.restore_error or tracked.status.restore_error,
        log_server_error=observed.log_server_error,
        memory_kills=observed.memory_kills,
        failed_forks=observed.failed_forks,
        stateless=observed.stateless and _may_start_first_by_default(tracked.task),
        has_writable_mount=not observed.stateless,
        healthy=tracked.health in ("", "healthy"),
        up_since=up_since,
    ).with_reason(reason)


def _retains_data(task: Task | None) -> bool:
    return task is not None and runtime_policy(task.service_annotations).retains_data


def _may_start_first_by_default(task: Task | None) -> bool:
    return task is not None and (bool(task.route_ports) or runtime_policy(task.service_annotations).guards_updates)


def _up_since(before: TaskStatus, state: TaskState, now: datetime) -> datetime | None:
    if before.up_since is None and TaskState.RUNNING in (before.state, state):
        return before.timestamp if before.state is TaskState.RUNNING else now
    return before.up_since
