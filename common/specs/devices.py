"""Resolves device requests to Container Device Interface (CDI) names, such as `nvidia.com/gpu=0`.

The scheduler uses these rules to choose a node, and the node uses them to inject the devices.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from common.model.container import DeviceRequest

GPU_KINDS = {"nvidia": "nvidia.com/gpu", "amd": "amd.com/gpu"}  # driver → CDI kind
NVIDIA_RUNTIME = "nvidia"  # unless a node has a runtime of this name, it stands for the default runtime with CDI
NO_GPU = "none"  # in NVIDIA_VISIBLE_DEVICES, it selects only the driver's files
_GPU_CAPABILITIES = {
    "nvidia": {"nvidia", "compute", "compat32", "graphics", "utility", "video", "display"},
    "amd": {"amd"},
}


def is_cdi_name(name: str) -> bool:
    kind, equals, device = name.partition("=")
    return bool(equals and device) and kind.count("/") == 1 and all(kind.split("/"))


def requested_gpu_count(request: DeviceRequest) -> int:
    """Return how many arbitrary GPUs the request needs, or 0 if it names its devices or requests all of them."""
    return 0 if request.driver == "cdi" or request.device_ids else max(request.count, 0)


def resolve_device_request(request: DeviceRequest, available: Collection[str]) -> list[str] | None:
    """Return the CDI names that the request stands for, or None if it requests GPUs and `available` has none of that vendor.

    The names are not necessarily available. A count stands for the GPUs with the lowest indices.
    """
    if request.driver == "cdi":
        return [*(request.device_ids or ())]
    kind = _gpu_kind(request, available)
    if kind is None:
        return None
    # One index more than the host has devices is enough to fail, however large the count is.
    indices = map(str, range(min(request.count, len(available) + 1)))
    ids = request.device_ids or (["all"] if request.count == -1 else indices)
    return [name if is_cdi_name(name) else f"{kind}={name}" for name in ids]


def matching_gpus(request: DeviceRequest, available: Collection[str]) -> list[str]:
    """Return the GPUs that can satisfy a request for a count. Only indices count: vendors list each GPU under its UUID as well."""
    kind = _gpu_kind(request, available)
    return [name for name in available if name.startswith(f"{kind}=") and name.partition("=")[2].isdecimal()]


def _gpu_kind(request: DeviceRequest, available: Collection[str]) -> str | None:
    drivers = find_gpu_drivers(request) or [driver for driver in GPU_KINDS if request.driver in ("", driver)]
    kinds = (GPU_KINDS[driver] for driver in drivers)
    return next((kind for kind in kinds if any(name.startswith(f"{kind}=") for name in available)), None)


def find_gpu_drivers(request: DeviceRequest) -> list[str]:
    """Return the drivers that the request allows, and that have all capabilities of one of its alternatives."""
    groups = [{*group} for group in request.capabilities or () if group]
    return [
        driver
        for driver, capabilities in _GPU_CAPABILITIES.items()
        if request.driver in ("", driver) and any("gpu" in group or group <= capabilities for group in groups)
    ]


def is_nvidia_gpu(name: str) -> bool:
    return name.startswith(f"{GPU_KINDS['nvidia']}=")


def has_gpu_request(requests: Sequence[DeviceRequest]) -> bool:
    """Return whether a request selects GPUs. As in Docker, it then overrides NVIDIA_VISIBLE_DEVICES."""
    return any(each.driver != "cdi" or any(map(is_nvidia_gpu, each.device_ids or ())) for each in requests)


def read_visible_gpus(env: Iterable[str]) -> list[str] | None:
    """Return the GPUs that a container's variables select for NVIDIA's runtime, or None if they do not decide that."""
    variables = dict(text.partition("=")[::2] for text in env)
    value = variables.get("NVIDIA_VISIBLE_DEVICES")
    if value is None:
        is_legacy_image = variables.get("CUDA_VERSION") and not variables.get("NVIDIA_REQUIRE_CUDA")
        return ["all"] if is_legacy_image else None

    names = [name.strip() for name in value.split(",") if name.strip()]
    if "void" in names:
        return []
    if NO_GPU in names:
        return [NO_GPU]
    return [name.removeprefix(f"{GPU_KINDS['nvidia']}=") for name in names]
