"""Validates a service's ContainerSpec. Host-specific limits are checked by the worker."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from common.api import input_limits
from common.errors import InvalidArgument, Unsupported
from common.model import ContainerSpec
from common.model.service import CONTINUE, REPLACE, DNSConfig, FileTarget, Privileges
from common.model.shared import HealthConfig, Mount
from common.notation.renamed import MOUNT_LABELS
from common.notation.signals import parse_catchable_signal
from common.specs.container_checks import check_isolation, check_single_line
from common.specs.single_node import is_shared_mode, is_valid_volume_source
from common.specs.volume_labels import parse_placement_spec, volume_placement_labels
from common.specs.volume_placement import is_placeable_volume
from common.text.image_reference import parse_reference
from common.validation.names import check_labels

MILLISECOND = 1_000_000
PULL_POLICIES = ("missing", "always", "never")
_CONTAINER_NAME_PATTERN = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]+")
_LINK_PATTERN = re.compile(r"[^\s:/]+(:[^\s:/]+)?")


def check_container_spec(spec: ContainerSpec) -> None:
    _check_image(spec.image)
    if any("\0" in word for word in (*spec.command, *spec.args)):
        raise InvalidArgument("ContainerSpec: the command and its arguments must not contain a NUL character")
    input_limits.check_container_labels(spec.labels, spec.mounts)
    check_labels(spec.labels)
    _check_privileges(spec.privileges or Privileges())
    _check_dns_and_hosts(spec)
    _check_extensions(spec)
    _check_mounts(spec.mounts)
    if spec.healthcheck is not None:
        _check_health(spec.healthcheck)
    if spec.stop_grace_period is not None and spec.stop_grace_period < 0:
        raise InvalidArgument("ContainerSpec: stop-grace-period cannot be negative")
    check_isolation(spec.isolation)
    for config in spec.configs:
        if config.runtime is not None:
            raise Unsupported(
                "runtime configs (credential specs) are not supported: specify a File target for the config"
            )
    check_secret_config_targets("secret", [(ref.secret_name, ref.secret_id, ref.file) for ref in spec.secrets])
    check_secret_config_targets("config", [(ref.config_name, ref.config_id, ref.file) for ref in spec.configs])


def _check_image(image: str) -> None:
    if not image:
        raise InvalidArgument("ContainerSpec: image reference must be provided")
    try:
        parse_reference(image)
    except InvalidArgument:
        raise InvalidArgument(f'ContainerSpec: "{image}" is not a valid repository/tag') from None


def check_secret_config_targets(kind: str, references: Iterable[tuple[str, str, FileTarget | None]]) -> None:
    """Check that secret or config references are complete and have distinct target files."""
    by_file: dict[str, str] = {}
    for name, id, file in references:
        if not name or not id:
            raise InvalidArgument(f"malformed {kind} reference")
        if file is None or not file.name:
            raise InvalidArgument(f"malformed file based {kind} reference, no file target provided")
        if file.name in by_file:
            raise InvalidArgument(
                f"{kind} references '{by_file[file.name]}' and '{name}' have a conflicting target: '{file.name}'"
            )
        by_file[file.name] = name


def _check_privileges(privileges: Privileges) -> None:
    if privileges.credential_spec is not None:
        raise Unsupported("credential specs are a Windows feature and are not supported")


def _check_dns_and_hosts(spec: ContainerSpec) -> None:
    dns = spec.dns_config or DNSConfig()
    for label, texts in (
        ("DNS server", dns.nameservers),
        ("DNS search domain", dns.search),
        ("DNS option", dns.options),
        ("host", spec.hosts),
    ):
        for text in texts:
            check_single_line(label, text)


def _check_mounts(mounts: list[Mount]) -> None:
    targets: set[str] = set()
    for mount in mounts:
        _check_mount(mount)
        if mount.target in targets:
            raise InvalidArgument(f"ContainerSpec: duplicate mount point: {mount.target}")
        targets.add(mount.target)


def _check_mount(mount: Mount) -> None:
    if mount.type == "cluster" or mount.cluster_options is not None:
        raise Unsupported("cluster volumes (CSI) are not supported: use a volume, bind or tmpfs mount")
    if mount.type not in ("bind", "volume", "tmpfs", "image"):
        raise Unsupported(f"mount type {mount.type!r} is not supported: use bind, volume, tmpfs or image")
    if mount.type == "image":
        _check_image(mount.source)
    if not mount.target.startswith("/") and "{{" not in mount.target and not (mount.anonymous and mount.target):
        raise InvalidArgument(f"invalid mount target {mount.target!r}: must be an absolute path")
    if mount.type == "bind" and not mount.source.startswith("/"):
        raise InvalidArgument(f"invalid bind mount source {mount.source!r}: must be an absolute path")
    if mount.type == "tmpfs" and mount.source:
        raise InvalidArgument("invalid tmpfs mount: source must not be specified")
    for type, options in (
        ("bind", mount.bind_options),
        ("volume", mount.volume_options),
        ("tmpfs", mount.tmpfs_options),
        ("image", mount.image_options),
    ):
        if options is not None and type != mount.type:
            raise InvalidArgument(
                f"invalid mount {mount.target}: {type} options cannot be used with mount type {mount.type}"
            )
    _check_volume_labels(mount)


def _check_volume_labels(mount: Mount) -> None:
    """Check the volume labels that configure replication and backups."""
    labels = mount.volume_options.labels if mount.volume_options else {}
    try:
        parse_placement_spec(mount.source, labels)
    except ValueError as error:
        raise InvalidArgument(f"invalid mount {mount.target}: label {error}") from None
    if volume_placement_labels(labels) and not is_placeable_volume(mount):
        label = MOUNT_LABELS.current_name(next(iter(volume_placement_labels(labels))))
        raise InvalidArgument(
            f"invalid mount {mount.target}: label {label} requires a named volume without driver options"
        )


def _check_health(health: HealthConfig) -> None:
    for name in ("interval", "timeout", "start_period", "start_interval"):
        value = getattr(health, name)
        if value < 0 or 0 < value < MILLISECOND:
            field = "".join(word.capitalize() for word in name.split("_"))
            raise InvalidArgument(f"ContainerSpec: {field} in HealthConfig cannot be less than one millisecond")
    if health.retries < 0:
        raise InvalidArgument("ContainerSpec: Retries in HealthConfig cannot be negative")
    if health.test and health.test[0] not in ("NONE", "CMD", "CMD-SHELL"):
        raise InvalidArgument(
            f"ContainerSpec: unknown type {health.test[0]!r} in HealthConfig: use NONE, CMD or CMD-SHELL"
        )


def _check_extensions(spec: ContainerSpec) -> None:
    """Check Shoal's extensions to Docker's ContainerSpec. The worker checks that devices and runtimes exist on its node."""
    for error in _extension_errors(spec):
        raise InvalidArgument(f"ContainerSpec: {error}")
    check_single_line("domain name", spec.domainname)


def _extension_errors(spec: ContainerSpec) -> Iterator[str]:
    yield from _namespace_errors(spec)
    yield from _resource_errors(spec)
    yield from _name_errors(spec)
    try:
        parse_catchable_signal(spec.on_change or "HUP")
    except ValueError as error:
        yield str(error)
    if spec.on_unhealthy not in ("", REPLACE, CONTINUE):
        yield f"invalid OnUnhealthy value {spec.on_unhealthy!r}: use {REPLACE} or {CONTINUE}"
    for hook in (*spec.post_start, *spec.pre_stop):
        if not hook.command:
            yield "post-start and pre-stop hooks require a command"
    for device in spec.devices:
        if not device.path_on_host.startswith("/"):
            yield f"invalid device {device.path_on_host!r}: must be an absolute path"


def _namespace_errors(spec: ContainerSpec) -> Iterator[str]:
    """Yield invalid namespace modes. manager/validation/node_policy.py decides on those that name another container."""
    if spec.network_mode and not is_shared_mode(spec.network_mode):
        yield f"invalid network mode {spec.network_mode!r}: attach the service to a network instead"
    for name, mode, allowed in (
        ("IPC", spec.ipc_mode, ("none", "private", "shareable", "host")),
        ("PID", spec.pid_mode, ("private", "host")),
        ("user namespace", spec.userns_mode, ("host",)),
        ("UTS", spec.uts_mode, ("host",)),
        ("cgroup namespace", spec.cgroupns_mode, ("private", "host")),
    ):
        can_be_shared = name in ("IPC", "PID")
        if mode and mode not in allowed and not (can_be_shared and is_shared_mode(mode)):
            yield f"invalid {name} mode {mode!r}: services support {', '.join(allowed)}"


def _resource_errors(spec: ContainerSpec) -> Iterator[str]:
    if spec.shm_size < 0:
        yield "ShmSize cannot be negative"
    if spec.cpu_shares < 0 or spec.cpu_period < 0 or spec.cpu_realtime_period < 0 or spec.cpu_realtime_runtime < 0:
        yield "CPU shares, periods and runtimes cannot be negative"
    weights = (spec.blkio_weight, *(device.weight for device in spec.blkio_weight_device))
    if any(weight and not 10 <= weight <= 1000 for weight in weights):
        yield "invalid block I/O weight: must be between 10 and 1000"


def _name_errors(spec: ContainerSpec) -> Iterator[str]:
    if spec.container_name and not _CONTAINER_NAME_PATTERN.fullmatch(spec.container_name):
        yield f"invalid container name {spec.container_name!r}: only a-z, A-Z, 0-9, '_', '.' and '-' are allowed"
    if spec.pull_policy and spec.pull_policy not in PULL_POLICIES:
        yield f"invalid pull policy {spec.pull_policy!r}: use {', '.join(PULL_POLICIES)}"
    for link in spec.links:
        if not _LINK_PATTERN.fullmatch(link):
            yield f"invalid link {link!r}: expected service:alias"
    for entry in spec.volumes_from:
        if not is_valid_volume_source(entry):
            yield f"invalid VolumesFrom entry {entry!r}: expected service:NAME or container:NAME, and optionally :ro or :rw"
    if "" in spec.annotations:
        yield "annotation names cannot be empty"
