"""Derives the one-off job that runs a service on copies of its set-aside volumes (common/model/salvage.py).

The job takes only the listed settings of the service, so a setting that is added later gives it no access by accident. It belongs
to no stack: deploys leave it alone, and the stack's deploy users cannot reach it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.compose.runtime_policy import runtime_policy
from common.compose.service_names import MAX_SERVICE_NAME_LENGTH
from common.errors import Conflict, InvalidArgument
from common.host.capabilities import DEFAULT_CAPABILITIES
from common.model import ContainerSpec, EndpointSpec, Service, ServiceSpec, TaskSpec, VolumePlacement
from common.model.salvage import SalvageMount, SalvagePlan
from common.model.service import (
    NetworkAttachmentConfig,
    Placement,
    Privileges,
    ReplicatedJob,
    ResourceRequirements,
    ServiceMode,
    TaskRestartPolicy,
)
from common.model.shared import HealthConfig, Mount, VolumeOptions
from common.one_off import ATTACHED, ONE_OFF_LABEL, SALVAGE_LABEL
from common.project_paths import DELIVERY_LABELS, PATH_KIND_LABEL
from common.specs.volume_names import SLOT_TEMPLATE
from manager.state.tasks.slots import has_job_mode
from manager.state.volumes.volume_losses import SetAsideVolume, find_set_aside_with
from manager.state.volumes.volumes import find_volume_placement, services_pinned_to_volume, slot_of_volume
from manager.store.base import StoreView

_INHERITED_FIELDS = (
    "image", "command", "args", "dir", "user", "groups", "tty", "open_stdin", "read_only", "secrets", "configs", "init",
    "ulimits", "capability_drop", "domainname", "shm_size", "umask",
)  # fmt: skip
_SERVICE_NAME_TEMPLATE = re.compile(r"\{\{\s*\.Service\.Name\s*\}\}")


class SalvageSource(NamedTuple):
    """Identifies the service to run, and the slot whose volumes it gets."""

    service: Service
    slot: str

    @property
    def container(self) -> ContainerSpec:
        return self.service.spec.task_template.container_spec or ContainerSpec()

    def expand(self, text: str) -> str:
        """Expand the placeholders that would have other values in the job."""
        return _SERVICE_NAME_TEMPLATE.sub(self.service.spec.name, SLOT_TEMPLATE.sub(self.slot, text))


def select_salvage_source(view: StoreView, volume: str, service_name: str) -> SalvageSource:
    """Return the named service, or by default the one that keeps writing to the volume. Raises Conflict, InvalidArgument."""
    users = [pair for pair in services_pinned_to_volume(view, volume) if ONE_OFF_LABEL not in pair[0].spec.labels]
    if not users:
        raise Conflict(f"no service mounts volume {volume}: deploy the service first", ("volume", volume))

    if service_name:
        matches = [(service, mount) for service, mount in users if service.spec.name == service_name]
    else:
        writers = [(service, mount) for service, mount in users if not mount.read_only and not has_job_mode(service)]
        matches = writers or users
    if len({service.id for service, _ in matches}) != 1:
        choices = ", ".join(sorted({f"`--service {service.spec.name}`" for service, _ in users}))
        raise InvalidArgument(f"choose a service that mounts volume {volume}: {choices}", ("volume", volume))

    service, mount = matches[0]
    return SalvageSource(service, slot_of_volume(view, mount.source, volume) or "1")


def plan_salvage(
    view: StoreView, source: SalvageSource, placement: VolumePlacement, aside: SetAsideVolume
) -> SalvagePlan:
    mounts = tuple(_plan_mounts(view, source, placement, aside))
    if all(mount.copy_of != aside.name for mount in mounts):
        name = placement.spec.name
        raise Conflict(f"service {source.service.spec.name} does not mount volume {name} by name", ("volume", name))

    has_slot_hostname = runtime_policy(source.service.spec.labels).retains_data
    slot_name = f"{source.service.spec.name}.{source.slot}" if has_slot_hostname else ""
    return SalvagePlan(mounts=mounts, slot_name=slot_name)


def _plan_mounts(
    view: StoreView, source: SalvageSource, placement: VolumePlacement, aside: SetAsideVolume
) -> Iterator[SalvageMount]:
    for mount in source.container.mounts:
        target = source.expand(mount.target)
        name = source.expand(mount.source)
        if mount.type == "bind":
            yield SalvageMount(target=target, host_path=name)
        elif _is_volume(mount) and name:
            other = find_volume_placement(view, name)
            copy = find_set_aside_with(view, placement, aside, other) if other else None
            subpath = source.expand(mount.volume_options.subpath) if mount.volume_options else ""
            yield SalvageMount(target=target, volume=name, subpath=subpath, copy_of=copy.name if copy else "")


def derive_salvage_spec(source: SalvageSource, node_id: str, suffix: str) -> ServiceSpec:
    """Return a job that runs on the node once, without a network. `suffix` makes its name unique."""
    spec = source.service.spec
    resources = spec.task_template.resources
    labels = {key: value for key, value in spec.labels.items() if key == COMPOSE_MODE_LABEL}  # for literal braces
    suffix = f"-salvage-{suffix}"
    return ServiceSpec(
        name=spec.name[: MAX_SERVICE_NAME_LENGTH - len(suffix)] + suffix,
        labels={**labels, ONE_OFF_LABEL: ATTACHED},
        task_template=TaskSpec(
            container_spec=_derive_container(source),
            resources=ResourceRequirements(limits=resources.limits) if resources else None,
            restart_policy=TaskRestartPolicy(condition="none"),
            placement=Placement(constraints=[f"node.id=={node_id}"]),
            networks=[NetworkAttachmentConfig(target="none")],
        ),
        mode=ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=1)),
        endpoint_spec=EndpointSpec(mode="dnsrr"),
    )


def _derive_container(source: SalvageSource) -> ContainerSpec:
    container = source.container
    recorded_hostname = source.service.slot_hostnames.get(f"{source.service.id}.{source.slot}", "")
    return ContainerSpec(
        **{name: getattr(container, name) for name in _INHERITED_FIELDS},
        labels={ONE_OFF_LABEL: ATTACHED, SALVAGE_LABEL: ""},
        hostname=source.expand(container.hostname) or recorded_hostname,
        env=[*map(source.expand, container.env)],
        mounts=[_without_source(replace(mount, target=source.expand(mount.target))) for mount in container.mounts],
        capability_add=[*filter(_is_default_capability, container.capability_add)],  # as after `cap_drop: [ALL]`
        privileges=Privileges(no_new_privileges=True) if _forbids_new_privileges(container) else None,
        pull_policy="never" if container.pull_policy == "never" else "missing",
        healthcheck=HealthConfig(test=["NONE"]),
        stop_signal="SIGKILL",  # its data is discarded
    )


def _is_default_capability(name: str) -> bool:
    return f"CAP_{name.upper().removeprefix('CAP_')}" in DEFAULT_CAPABILITIES


def _forbids_new_privileges(container: ContainerSpec) -> bool:
    if container.privileges and container.privileges.no_new_privileges:
        return True
    return any(option.startswith("no-new-privileges") and "false" not in option for option in container.security_opt)


def _is_volume(mount: Mount) -> bool:
    return mount.type in ("", "volume")


def _without_source(mount: Mount) -> Mount:
    """Return an anonymous volume in place of a volume or a host path. It keeps the labels that deliver a project's files."""
    if mount.type in ("tmpfs", "image"):
        return mount
    options = mount.volume_options or VolumeOptions()
    labels = {key: value for key, value in options.labels.items() if key in (PATH_KIND_LABEL, *DELIVERY_LABELS)}
    options = VolumeOptions(no_copy=options.no_copy, labels=labels)
    return Mount(type="volume", target=mount.target, read_only=mount.read_only, volume_options=options)
