"""Translates a task's ContainerSpec into the engine's ContainerConfig, HostConfig and NetworkingConfig, as Docker does.

All functions are pure. Secrets and configs are written separately, by worker/agent/containers/files.py.
"""

from __future__ import annotations

import base64
import binascii
from collections.abc import Sequence
from itertools import filterfalse

import msgspec

from common.compose.names import CONFINED_LABEL, SERVICE_ID_LABEL, STACK_LABEL
from common.errors import InvalidArgument, Unsupported
from common.host.oom import EXPENDABLE_OOM_SCORE_ADJUSTMENT
from common.limits import INT64
from common.model import SECOND, ContainerSpec, NetworkAttachment, PortConfig, Task, TaskSpec
from common.model.container import (
    ContainerConfig,
    DeviceRequest,
    EndpointIPAMConfig,
    EndpointSettings,
    HostConfig,
    LogConfig,
    NetworkingConfig,
    PortBinding,
)
from common.model.extensions import CONTAINER_EXTENSIONS
from common.model.service import NetworkAttachmentConfig, Privileges, ResourceRequirements, SELinuxContext
from common.model.shared import GenericResource, Mount, VolumeOptions
from common.one_off import ATTACHED, ONE_OFF_LABEL
from common.preview_data import preview_labels
from common.previews import PREVIEW_CPU_SHARES
from common.specs.devices import is_cdi_name, requested_gpu_count
from common.specs.volume_labels import PLACEMENT_LABELS
from worker.agent.containers import hooks, naming
from worker.agent.containers.compose_project import compose_labels
from worker.agent.containers.shared_namespaces import defer_shared_namespaces
from worker.agent.containers.slot_hostname import derive_slot_hostname
from worker.agent.containers.templates import TaskTemplateContext, service_name, task_name
from worker.engine.bundle.oom_score import DATA_SERVER_ANNOTATION, RESERVATION_ANNOTATION
from worker.engine.container.container import SERVICE_NAME_LABEL, TASK_LABEL

_SPECIAL_FIELDS = ("security_opt", "links", "annotations", "device_requests", "network_mode", "volumes_from")
# Shoal's extensions to Docker's service spec that map directly to HostConfig fields.
_PASSTHROUGH_FIELDS = [
    name for name in CONTAINER_EXTENSIONS if name in HostConfig.__struct_fields__ and name not in _SPECIAL_FIELDS
]


def container_config(task: Task, context: TaskTemplateContext) -> ContainerConfig:
    """Return the task's ContainerConfig. Raises InvalidArgument for invalid templates or durations."""
    spec = container_spec(task)
    return ContainerConfig(
        image=spec.image,
        hostname=_hostname(task, context),
        domainname=spec.domainname,
        user=spec.user,
        env=[*map(context.expand, spec.env), *generic_resource_env(task.assigned_generic_resources)],
        entrypoint=spec.command or None,
        cmd=spec.args or None,
        working_dir=spec.dir,
        tty=spec.tty,
        open_stdin=spec.open_stdin,
        stdin_once=spec.open_stdin and spec.labels.get(ONE_OFF_LABEL) == ATTACHED,
        labels={**compose_labels(task), **spec.labels, **task_labels(task)},
        healthcheck=spec.healthcheck,
        stop_signal=spec.stop_signal,
        stop_timeout=None if spec.stop_grace_period is None else -(-spec.stop_grace_period // SECOND),
        exposed_ports={_port_name(port): {} for port in task.endpoint_ports},
    )


def _hostname(task: Task, context: TaskTemplateContext) -> str:
    """A salvage task has the name of the service's own task, because an application may name its files after it."""
    hostname = context.expand(container_spec(task).hostname)
    if not hostname and task.salvage and task.salvage.slot_name:
        return derive_slot_hostname(task)
    return hostname


def port_bindings(task: Task) -> dict[str, list[PortBinding] | None]:
    bindings: dict[str, list[PortBinding]] = {}
    for port in task.endpoint_ports:
        binding = PortBinding(host_ip=port.host_ip, host_port=str(port.published_port or ""))
        bindings.setdefault(_port_name(port), []).append(binding)
    return {**bindings}


def _port_name(port: PortConfig) -> str:
    return f"{port.target_port}/{port.protocol}"


def container_spec(task: Task) -> ContainerSpec:
    spec = task.spec.container_spec if task.spec else None
    if spec is None:
        raise Unsupported(f"task {task.id} has no container spec: only container services are supported")
    return spec


def task_labels(task: Task) -> dict[str, str]:
    """Return the labels by which Docker clients, and a restarted daemon, identify a task's container.

    The stack label decides who may read the archived log, so the service's value overrides that of the container spec.
    """
    stack = (task.service_annotations or {}).get(STACK_LABEL)
    return {
        **({STACK_LABEL: stack} if stack else {}),
        **preview_labels(task.preview_id),
        **({CONFINED_LABEL: ""} if task.confined else {}),
        "com.docker.swarm.node.id": task.node_id,
        SERVICE_ID_LABEL: task.service_id,
        SERVICE_NAME_LABEL: service_name(task),
        "com.docker.swarm.task": "",
        TASK_LABEL: task.id,
        "com.docker.swarm.task.name": task_name(task),
    }


def generic_resource_env(assigned: Sequence[GenericResource]) -> list[str]:
    """Return a variable such as `DOCKER_RESOURCE_GPU=a,b` for each kind of resource that the scheduler assigned."""
    by_kind: dict[str, list[str]] = {}
    for resource in assigned:
        if resource.named is not None:
            by_kind.setdefault(resource.named.kind, []).append(resource.named.value)
        if resource.discrete is not None:
            by_kind.setdefault(resource.discrete.kind, []).append(str(resource.discrete.value))
    return [f"DOCKER_RESOURCE_{kind.upper()}={','.join(values)}" for kind, values in by_kind.items()]


def device_requests(task: Task) -> list[DeviceRequest]:
    """Return the task's device requests, with the CDI devices that the scheduler assigned in place of requests for a GPU count."""
    requests: list[DeviceRequest] = [*container_spec(task).device_requests]
    names = (resource.named.value for resource in task.assigned_generic_resources if resource.named)
    if assigned := [*filter(is_cdi_name, names)]:
        return [*filterfalse(requested_gpu_count, requests), DeviceRequest(driver="cdi", device_ids=assigned)]
    return requests


def host_config(task: Task, context: TaskTemplateContext) -> HostConfig:
    """Return the task's HostConfig. Raises Unsupported or InvalidArgument for settings that this node cannot apply."""
    spec = container_spec(task)
    config = HostConfig(
        mounts=[_with_stack_label(expand_mount_templates(mount, context), task) for mount in spec.mounts],
        network_mode=spec.network_mode or network_mode(task),
        port_bindings=port_bindings(task),
        log_config=log_config(task.spec),
        group_add=spec.groups or None,
        readonly_rootfs=spec.read_only,
        init=spec.init,
        isolation=spec.isolation,
        sysctls=spec.sysctls,
        cap_add=spec.capability_add or None,
        cap_drop=spec.capability_drop or None,
        ulimits=spec.ulimits,
        oom_score_adj=spec.oom_score_adj,
        extra_hosts=extra_hosts(spec.hosts) or None,
        security_opt=[*security_options(spec.privileges), *spec.security_opt] or None,
        device_requests=device_requests(task),
        **{name: getattr(spec, name) for name in _PASSTHROUGH_FIELDS},
        annotations={
            **spec.annotations,
            **naming.container_name_annotation(spec),
            **hooks.hook_annotations(spec),
            **_oom_score_annotations(task),
        },
    )
    if task.salvage and (hostname := _hostname(task, context)):  # without a network, it would not resolve
        entry = f"{hostname}=127.0.0.1"  # a hostname can contain a colon
        config = msgspec.structs.replace(config, extra_hosts=[entry])
    if task.preview_id:
        config = _with_low_priority(config)
    config = defer_shared_namespaces(config, task.healthy_owners)
    return _with_dns(_with_resources(config, task.spec.resources if task.spec else None), spec)


def _oom_score_annotations(task: Task) -> dict[str, str]:
    """`HostConfig.memory_reservation` would also set a soft limit, above which the kernel reclaims the task's page cache first."""
    annotations = {}
    resources = task.spec.resources if task.spec else None
    if resources and resources.reservations and resources.reservations.memory_bytes:
        annotations[RESERVATION_ANNOTATION] = str(resources.reservations.memory_bytes)
    if task.is_data_server:
        annotations[DATA_SERVER_ANNOTATION] = "true"
    return annotations


def _with_low_priority(config: HostConfig) -> HostConfig:
    """Make the task yield memory and CPU to production. This is not part of the spec, whose change would restart tasks."""
    shares = min(config.cpu_shares or PREVIEW_CPU_SHARES, PREVIEW_CPU_SHARES)
    return msgspec.structs.replace(config, oom_score_adj=EXPENDABLE_OOM_SCORE_ADJUSTMENT, cpu_shares=shares)


def expand_mount_templates(mount: Mount, context: TaskTemplateContext) -> Mount:
    """Expand the mount's templates, and make an anonymous volume's target absolute."""
    volume = mount.volume_options
    if volume is not None:
        driver = volume.driver_config
        if driver is not None:
            options = {key: context.expand(value) for key, value in driver.options.items()}
            driver = msgspec.structs.replace(driver, options=options)
        labels = {key: context.expand(value) for key, value in volume.labels.items() if key not in PLACEMENT_LABELS}
        subpath = context.expand(volume.subpath)
        volume = msgspec.structs.replace(volume, labels=labels, driver_config=driver, subpath=subpath)
    target = context.expand(mount.target)
    return msgspec.structs.replace(
        mount,
        source=context.expand(mount.source),
        target=f"/{target}" if mount.anonymous and not target.startswith("/") else target,
        volume_options=volume,
    )


def _with_stack_label(mount: Mount, task: Task) -> Mount:
    """Label a named volume with its stack, so that it is still attributed to the stack after the stack is removed."""
    stack = (task.service_annotations or {}).get(STACK_LABEL)
    if not stack or mount.type != "volume" or mount.anonymous:
        return mount
    options = mount.volume_options or VolumeOptions()
    labels = {**options.labels, STACK_LABEL: stack, **preview_labels(task.preview_id)}
    options = msgspec.structs.replace(options, labels=labels)
    return msgspec.structs.replace(mount, volume_options=options)


def log_config(spec: TaskSpec | None) -> LogConfig:
    driver = spec.log_driver if spec else None
    return LogConfig() if driver is None else LogConfig(type=driver.name, config=driver.options)


def extra_hosts(hosts: Sequence[str]) -> list[str]:
    """Convert Swarm's "ADDRESS NAME [ALIAS…]" entries to the engine's NAME:ADDRESS."""
    return [f"{name}:{address}" for address, *names in filter(None, map(str.split, hosts)) for name in names]


def security_options(privileges: Privileges | None) -> list[str]:
    """Convert privileges to security options. Raises Unsupported for Windows credential specs."""
    if privileges is None:
        return []
    if privileges.credential_spec is not None:
        raise Unsupported("credential specs are only supported on Windows")
    options = ["no-new-privileges"] if privileges.no_new_privileges else []
    if privileges.selinux_context is not None:
        options += _selinux_options(privileges.selinux_context)
    if privileges.seccomp is not None and privileges.seccomp.mode == "unconfined":
        options.append("seccomp=unconfined")
    if privileges.seccomp is not None and privileges.seccomp.mode == "custom":
        options.append("seccomp=" + _decode_seccomp_profile(privileges.seccomp.profile))
    if privileges.app_armor is not None and privileges.app_armor.mode == "disabled":
        options.append("apparmor=unconfined")
    return options


def _selinux_options(context: SELinuxContext) -> list[str]:
    if context.disable:
        return ["label=disable"]
    fields = {"user": context.user, "role": context.role, "type": context.type, "level": context.level}
    return [f"label={key}:{value}" for key, value in fields.items() if value]


def _decode_seccomp_profile(encoded: str) -> str:
    try:
        return base64.b64decode(encoded, validate=True).decode()
    except (binascii.Error, UnicodeDecodeError):
        raise InvalidArgument("the custom seccomp profile is not valid base64") from None


def _with_dns(config: HostConfig, spec: ContainerSpec) -> HostConfig:
    dns = spec.dns_config
    if dns is None:
        return config
    return msgspec.structs.replace(config, dns=dns.nameservers, dns_search=dns.search, dns_options=dns.options)


def _with_resources(config: HostConfig, resources: ResourceRequirements | None) -> HostConfig:
    """Apply the resource limits."""
    if resources is None:
        return config
    limits = resources.limits
    memory = limits.memory_bytes if limits else 0
    return msgspec.structs.replace(
        config,
        memory=memory,
        nano_cpus=limits.nano_cpus if limits else 0,
        pids_limit=(limits.pids or None) if limits else None,
        memory_swap=_memory_swap_limit(memory, resources.swap_bytes),
        memory_swappiness=resources.memory_swappiness,
    )


def _memory_swap_limit(memory: int, swap: int | None) -> int:
    """Return the engine's combined limit for memory plus swap; -1 is unlimited."""
    if swap is None:
        return 0
    return -1 if swap < 0 else min(memory + swap, INT64[-1])


def network_mode(task: Task) -> str:
    """Return "host", "none", the first network, or "default" (the node's bridge) if the task has no networks."""
    for attachment in task.networks_attachments:
        if attachment.network is not None and attachment.network.spec.driver in ("host", "null"):
            return "host" if attachment.network.spec.driver == "host" else "none"
    if task.networks_attachments:
        return task.networks_attachments[0].network_id
    return next((network.target for network in container_spec(task).local_networks), "default")


def networking_config(task: Task) -> NetworkingConfig:
    """Return the endpoint settings, with the addresses that the managers allocated, by network ID or local name."""
    if network_mode(task) in ("host", "none", "default"):
        return NetworkingConfig()
    spec = container_spec(task)
    allocated = {a.network_id: endpoint_settings(a, spec.links) for a in task.networks_attachments}
    local = {network.target: _local_endpoint_settings(network, spec.links) for network in spec.local_networks}
    return NetworkingConfig(endpoints_config={**allocated, **local})


def _local_endpoint_settings(network: NetworkAttachmentConfig, links: Sequence[str]) -> EndpointSettings:
    """A local network has no VIPs, so the aliases belong to the container."""
    return EndpointSettings(
        ipam_config=EndpointIPAMConfig(ipv4_address=network.ipv4_address, ipv6_address=network.ipv6_address),
        aliases=network.aliases or None,
        links=[*links] or None,
        driver_opts=network.driver_opts or None,
        gw_priority=network.gw_priority,
        mac_address=network.mac_address,
    )


def endpoint_settings(attachment: NetworkAttachment, links: Sequence[str] = ()) -> EndpointSettings:
    """Convert an attachment, omitting its aliases: they belong to the service and resolve to its VIP."""
    ips = [address.partition("/")[0] for address in attachment.addresses]
    return EndpointSettings(
        ipam_config=EndpointIPAMConfig(
            ipv4_address=next((address for address in ips if ":" not in address), ""),
            ipv6_address=next((address for address in ips if ":" in address), ""),
        ),
        links=[*links] or None,
        driver_opts=attachment.driver_opts or None,
        gw_priority=attachment.gw_priority,
        mac_address=attachment.mac_address,
        network_id=attachment.network_id,
    )
