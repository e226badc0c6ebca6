"""Places tasks that request CDI devices, and chooses the GPUs of tasks that request a count.

Devices are shared, as they are with Compose: a node that has them always accepts the task. Each GPU's users are counted all the same,
so that tasks get idle GPUs first. A chosen GPU is recorded on the task as a named generic resource.
"""

from __future__ import annotations

from collections.abc import Sequence

from common.model import TaskSpec
from common.model.container import DeviceRequest
from common.model.shared import GenericResource, NamedGenericResource
from common.specs.devices import (
    NO_GPU,
    NVIDIA_RUNTIME,
    has_gpu_request,
    matching_gpus,
    read_visible_gpus,
    requested_gpu_count,
    resolve_device_request,
)
from manager.scheduling.scheduler.obstacles import Obstacle
from manager.scheduling.scheduler.usage import NodeLoad

GPU_RESOURCE_KIND = "gpu"


class DeviceFilter:
    """Requires the node to have the requested devices. A node that has not reported its devices is accepted."""

    obstacle = Obstacle.PLACEMENT
    fixed = True

    def __init__(self, requests: Sequence[DeviceRequest]) -> None:
        self._requests = requests
        self._missing: dict[str, None] = {}

    def accepts_node(self, load: NodeLoad) -> bool:
        devices = load.node.description.devices
        if devices is None:
            return True
        missing = [_describe_request(request) for request in self._requests if not _can_satisfy(request, devices)]
        self._missing |= dict.fromkeys(missing)
        return not missing

    def explain_rejection(self, count: int, *, alone: bool) -> str:
        missing = " and ".join(self._missing)
        if alone:
            return f"no node has a CDI spec for {missing}"
        return f"no CDI spec for {missing} on {count} node{'s' * (count != 1)}"


class NvidiaRuntimeFilter(DeviceFilter):
    """Requires the GPUs that `runtime: nvidia` stands for, unless the node has, or may have, a runtime of that name."""

    def accepts_node(self, load: NodeLoad) -> bool:
        runtimes = load.node.description.runtimes
        return runtimes is None or NVIDIA_RUNTIME in runtimes or super().accepts_node(load)


def nvidia_runtime_requests(spec: TaskSpec) -> list[DeviceRequest]:
    """Return what `runtime: nvidia` needs from a node. Usually the image sets NVIDIA_VISIBLE_DEVICES, and any GPU will do."""
    container = spec.container_spec
    if container is None or container.runtime != NVIDIA_RUNTIME or has_gpu_request(container.device_requests):
        return []

    gpus = read_visible_gpus(container.env)
    if gpus in ([], [NO_GPU]):
        return []
    names = [gpu for gpu in gpus or () if "{{" not in gpu]  # only the node expands templates
    return [DeviceRequest(driver="nvidia", device_ids=names)]


def device_requests(spec: TaskSpec) -> Sequence[DeviceRequest]:
    return spec.container_spec.device_requests if spec.container_spec else ()


def requests_gpu_count(spec: TaskSpec) -> bool:
    return any(map(requested_gpu_count, device_requests(spec)))


def choose_gpus(load: NodeLoad, spec: TaskSpec) -> list[GenericResource]:
    """Return the least used GPUs of the node for each request for a count."""
    chosen: dict[str, None] = {}
    for request in device_requests(spec):
        gpus = matching_gpus(request, load.node.description.devices or ())
        gpus.sort(key=lambda name: load.named[GPU_RESOURCE_KIND, name])
        chosen |= dict.fromkeys(gpus[: requested_gpu_count(request)])
    return [GenericResource(named=NamedGenericResource(kind=GPU_RESOURCE_KIND, value=name)) for name in chosen]


def has_idle_gpus(load: NodeLoad, spec: TaskSpec) -> bool:
    """Return whether the task would get GPUs on this node that no other task was given."""
    gpus = [resource.named for resource in choose_gpus(load, spec) if resource.named]
    return bool(gpus) and not any(load.named[gpu.kind, gpu.value] for gpu in gpus)


def _can_satisfy(request: DeviceRequest, devices: list[str]) -> bool:
    if count := requested_gpu_count(request):
        return len(matching_gpus(request, devices)) >= count
    names = resolve_device_request(request, devices)
    return names is not None and {*names}.issubset(devices)


def _describe_request(request: DeviceRequest) -> str:
    if request.driver == "cdi":
        return ", ".join(request.device_ids or ())
    gpu = f"{request.driver} GPU".lstrip()
    if request.device_ids:
        return f"{gpu} {', '.join(request.device_ids)}"
    return f"{request.count} {gpu}s" if request.count > 1 else f"any {gpu}"
