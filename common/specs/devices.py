"""Resolves device requests to Container Device Interface (CDI) names, such as `nvidia.com/gpu=0`.

The scheduler uses these rules to choose a node, and the node uses them to inject the devices.
"""

from __future__ import annotations

from collections.abc import Collection

from common.model.container import DeviceRequest

GPU_KINDS = {"nvidia": "nvidia.com/gpu", "amd": "amd.com/gpu"}  # driver → CDI kind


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
    kinds = (kind for driver, kind in GPU_KINDS.items() if request.driver in ("", driver))
    return next((kind for kind in kinds if any(name.startswith(f"{kind}=") for name in available)), None)
