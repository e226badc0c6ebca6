"""Validates a service spec in isolation. manager/validation/references.py checks it against the cluster state."""

from __future__ import annotations

from collections import Counter, defaultdict
from ipaddress import ip_address

from common.compose.names import READY_TIMEOUT_LABEL
from common.compose.runtime_policy import MAX_READY_TIMEOUT, parse_ready_timeout
from common.errors import InvalidArgument, Unsupported
from common.model import EndpointSpec, PortConfig, ServiceMode, ServiceSpec, TaskSpec, UpdateConfig
from common.model.service import OVERLAPS, Limit, Placement, Reservation, ResourceRequirements, TaskRestartPolicy
from common.notation.constraints import split_constraint
from common.specs import cron
from common.specs.ports import claimed_ports
from common.validation.autoscale import check_autoscale
from common.validation.container import check_container_spec
from common.validation.names import check_labels, check_service_name
from common.validation.routes import check_routes

MIN_CPUS = 1_000_000  # in units of 1e-9 CPUs
MIN_MEMORY = 4 << 20  # bytes
MAX_PORT = 65535
DEPENDENCY_CONDITIONS = ("started", "healthy", "completed")


def check_service_spec(spec: ServiceSpec) -> None:
    check_service_name(spec.name)
    check_labels(spec.labels)
    _check_mode(spec)
    _check_schedule(spec)
    check_task_spec(spec.task_template)
    _check_ready_timeout(spec)
    _check_update("update", spec.update_config, rollback=True)
    _check_update("rollback", spec.rollback_config, rollback=False)
    _check_canary(spec)
    if spec.endpoint_spec is not None:
        _check_endpoint(spec.endpoint_spec)
    _check_dependencies(spec)
    check_routes(spec)
    check_autoscale(spec)


def _check_dependencies(spec: ServiceSpec) -> None:
    names = [dependency.service for dependency in spec.depends_on]
    for name, count in Counter(names).items():
        if not name or count > 1:
            problem = f"lists {name} {count} times" if name else "entries require a service name"
            raise InvalidArgument(f"ServiceSpec: DependsOn {problem}")
    for dependency in spec.depends_on:
        if dependency.condition not in DEPENDENCY_CONDITIONS:
            raise InvalidArgument(
                f"ServiceSpec: invalid condition {dependency.condition!r} for dependency {dependency.service}: use "
                f"{', '.join(DEPENDENCY_CONDITIONS)}"
            )


def check_task_spec(task: TaskSpec) -> None:
    if task.plugin_spec is not None or task.runtime == "plugin":
        raise Unsupported("plugin services are not supported: use a container")
    if task.network_attachment_spec is not None or task.runtime == "attachment":
        raise InvalidArgument("TaskSpec: services cannot use the network attachment runtime")
    if task.runtime not in ("", "container"):
        raise InvalidArgument(f"TaskSpec: unknown runtime {task.runtime!r}: use container")
    if task.container_spec is None:
        raise InvalidArgument("TaskSpec: missing runtime: a ContainerSpec is required")
    check_container_spec(task.container_spec)
    if task.resources is not None:
        _check_resources(task.resources.limits or Limit(), task.resources.reservations or Reservation())
        _check_swap(task.resources)
    limits, container = task.resources.limits if task.resources else None, task.container_spec
    if limits is not None and limits.nano_cpus and (container.cpu_period or container.cpu_quota):
        raise InvalidArgument("a CPU limit cannot be combined with a CPU period or quota: set only one of them")
    _check_restart(task.restart_policy or TaskRestartPolicy())
    _check_placement(task.placement or Placement())


def _check_mode(spec: ServiceSpec) -> None:
    mode = spec.mode
    modes = [m for m in (mode.replicated, mode.global_, mode.replicated_job, mode.global_job) if m is not None]
    if len(modes) > 1:
        raise InvalidArgument("invalid service mode: only one mode can be set")
    if mode.replicated_job and mode.replicated_job.max_concurrent == 0:
        raise InvalidArgument("invalid service mode: MaxConcurrent of a job must be at least 1")
    if (mode.replicated_job or mode.global_job) and (spec.update_config or spec.rollback_config):
        raise InvalidArgument("update and rollback configurations are not allowed for services in a job mode")
    if spec.one_by_one and (mode.global_ or mode.replicated_job or mode.global_job):
        raise InvalidArgument("invalid service mode: ordered-start requires a replicated service")


def _check_schedule(spec: ServiceSpec) -> None:
    schedule = spec.schedule
    if schedule is None:
        return
    if not spec.mode.replicated_job and not spec.mode.global_job:
        raise InvalidArgument("invalid service mode: a schedule requires mode replicated-job or global-job")
    if schedule.overlap not in ("", *OVERLAPS):
        raise InvalidArgument(f"invalid overlap {schedule.overlap!r}: use {', '.join(OVERLAPS)}")
    if schedule.start_deadline < 0:
        raise InvalidArgument("the start deadline of a schedule cannot be negative")
    cron.validate_cron_schedule(schedule)


def is_same_service_mode(old: ServiceMode, new: ServiceMode) -> bool:
    return _mode_flags(old) == _mode_flags(new)


def _mode_flags(mode: ServiceMode) -> tuple[bool, bool, bool]:
    return mode.global_ is not None, mode.replicated_job is not None, mode.global_job is not None


def _check_swap(resources: ResourceRequirements) -> None:
    memory = resources.limits.memory_bytes if resources.limits else 0
    if resources.swap_bytes and not memory:
        raise InvalidArgument("SwapBytes can only be set together with a memory limit: set Limits.MemoryBytes too")


def _check_resources(limits: Limit, reservations: Reservation) -> None:
    for part in (limits, reservations):
        if part.nano_cpus and part.nano_cpus < MIN_CPUS:
            raise InvalidArgument(f"invalid cpu value {part.nano_cpus / 1e9:g}: Must be at least {MIN_CPUS / 1e9:g}")
        if part.memory_bytes and part.memory_bytes < MIN_MEMORY:
            raise InvalidArgument(f"invalid memory value {part.memory_bytes}: Must be at least 4MiB")
    if limits.pids < -1:
        raise InvalidArgument(f"invalid pids value {limits.pids}: use -1 for unlimited")
    for resource in reservations.generic_resources:
        if not resource.kind or (resource.discrete and resource.discrete.value < 1):
            raise InvalidArgument("invalid generic resource: a kind and a count of at least 1 are required")


def _check_restart(policy: TaskRestartPolicy) -> None:
    if policy.condition not in ("", "none", "on-failure", "any"):
        raise InvalidArgument(f"invalid restart condition {policy.condition!r}: use none, on-failure or any")
    for name, value in (("delay", policy.delay), ("window", policy.window)):
        if value is not None and value < 0:
            raise InvalidArgument(f"TaskSpec: restart-{name} cannot be negative")


def _check_placement(placement: Placement) -> None:
    for constraint in placement.constraints:
        split_constraint(constraint)
    for preference in placement.preferences:
        if preference.spread is None or not preference.spread.spread_descriptor:
            raise InvalidArgument("invalid placement preference: Spread.SpreadDescriptor is required")
    if placement.pinned is not None and not placement.pinned.node_id:
        raise InvalidArgument("invalid placement: Pinned requires a node ID")


def _check_canary(spec: ServiceSpec) -> None:
    if spec.canary is None:
        return
    if spec.mode.replicated_job or spec.mode.global_job:
        raise InvalidArgument("invalid service mode: jobs do not support canary updates")
    if not spec.canary.tasks:
        raise InvalidArgument("update-promote-after requires update-canary, the number of tasks to update first")
    if spec.canary.quiet_period < 0:
        raise InvalidArgument("update-promote-after cannot be negative")


def _check_ready_timeout(spec: ServiceSpec) -> None:
    text = spec.labels.get(READY_TIMEOUT_LABEL)
    if text is not None and parse_ready_timeout(text) is None:
        raise InvalidArgument(
            f"invalid label {READY_TIMEOUT_LABEL}: use a number of seconds from 1 to {MAX_READY_TIMEOUT}"
        )


def _check_update(kind: str, config: UpdateConfig | None, *, rollback: bool) -> None:
    if config is None:
        return
    if config.delay < 0:
        raise InvalidArgument(f"TaskSpec: {kind}-delay cannot be negative")
    if config.monitor < 0:
        raise InvalidArgument(f"TaskSpec: {kind}-monitor cannot be negative")
    if not 0 <= config.max_failure_ratio <= 1:
        raise InvalidArgument(f"TaskSpec: {kind}-maxfailureratio cannot be less than 0 or bigger than 1")
    actions = ("", "pause", "continue", *(["rollback"] if rollback else ()))
    if config.failure_action not in actions:
        raise InvalidArgument(f"unrecognized {kind} failure action {config.failure_action}")
    if config.order not in ("", "stop-first", "start-first"):
        raise InvalidArgument(f"unrecognized {kind} order {config.order}")


def _check_endpoint(spec: EndpointSpec) -> None:
    if spec.mode not in ("", "vip", "dnsrr"):
        raise InvalidArgument(f"invalid endpoint mode {spec.mode!r}: use vip or dnsrr")
    for port in spec.ports:
        if port.protocol not in ("tcp", "udp", "sctp"):
            raise InvalidArgument(f"invalid protocol {port.protocol!r} for a published port: use tcp, udp or sctp")
        if port.publish_mode not in ("ingress", "host"):
            raise InvalidArgument(f"invalid publish mode {port.publish_mode!r}: use ingress or host")
        if not 0 < port.target_port <= MAX_PORT or not 0 <= port.published_port <= MAX_PORT:
            raise InvalidArgument(
                f"invalid port {port.published_port}:{port.target_port}: ports must be between 1 and {MAX_PORT}"
            )
        if spec.mode == "dnsrr" and port.publish_mode == "ingress":
            raise InvalidArgument("EndpointSpec: port published with ingress mode can't be used with dnsrr mode")
        _check_port_routing(port)
    _check_duplicate_ports(spec)


def _check_duplicate_ports(spec: EndpointSpec) -> None:
    """A port can be published several times only on distinct, specific addresses."""
    host_ips: defaultdict[tuple[str, int], list[str]] = defaultdict(list)
    for port in claimed_ports(spec.ports):
        host_ips[port.protocol, port.published_port].append(port.host_ip)

    for listed in host_ips.values():
        addresses = {ip_address(text) for text in listed if text}
        specific = [address for address in addresses if not address.is_unspecified]
        if len(listed) > max(len(specific), 1):
            raise InvalidArgument("EndpointSpec: duplicate published ports provided")


def _check_host_ip(port: PortConfig, prefix: str) -> None:
    if port.publish_mode != "host":
        raise InvalidArgument(
            f"{prefix}: a host IP requires mode=host, because ingress ports listen on all addresses of all nodes"
        )
    try:
        ip_address(port.host_ip)
    except ValueError:
        raise InvalidArgument(f"{prefix}: {port.host_ip!r} is not a valid IP address") from None


def _check_port_routing(port: PortConfig) -> None:
    prefix = f"invalid port {port.published_port}:{port.target_port}"
    if port.policy not in ("", "local"):
        raise InvalidArgument(
            f"{prefix}: unknown policy {port.policy!r}: use local, or omit it to route to tasks on all nodes"
        )
    if port.proxy_protocol not in ("", "v1", "v2"):
        raise InvalidArgument(f"{prefix}: proxy-protocol must be v1 or v2, not {port.proxy_protocol!r}")
    if port.host_ip:
        _check_host_ip(port, prefix)
    if port.publish_mode == "host" and (port.policy or port.proxy_protocol):
        option = "policy=local" if port.policy else "proxy-protocol"
        raise InvalidArgument(
            f"{prefix}: {option} requires mode=ingress; with mode=host, the task already sees the client address"
        )
    if port.proxy_protocol and port.protocol != "tcp":
        raise InvalidArgument(f"{prefix}: the PROXY protocol requires tcp, not {port.protocol}")
    if port.health_port and port.policy != "local":
        raise InvalidArgument(f"{prefix}: a health port requires policy=local")
    if not 0 <= port.health_port <= MAX_PORT:
        raise InvalidArgument(f"{prefix}: health port {port.health_port} must be between 1 and {MAX_PORT}")
