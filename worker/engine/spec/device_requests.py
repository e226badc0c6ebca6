"""Resolves device requests through CDI files: `--device vendor.com/class=name` and `--gpus`.

`--gpus` is shorthand for the GPUs of whichever vendor has a CDI file on this host, and `--runtime nvidia` for those that
NVIDIA_VISIBLE_DEVICES names.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import structlog

from common.errors import InvalidArgument, Unsupported
from common.model.container import DeviceRequest
from common.specs.devices import (
    GPU_KINDS,
    NO_GPU,
    find_gpu_drivers,
    has_gpu_request,
    is_cdi_name,
    is_nvidia_gpu,
    read_visible_gpus,
    resolve_device_request,
)
from worker.engine.spec.devices import device_cgroup_rule, oci_device_node
from worker.host.cdi import CdiContainerEdits, CdiDeviceNode, CdiMount, discover_cdi_devices

log = structlog.get_logger()


def check_device_requests(requests: Iterable[DeviceRequest]) -> None:
    """Reject requests that no CDI file could satisfy. Raises InvalidArgument, Unsupported."""
    for request in requests:
        if request.driver == "cdi":
            for name in request.device_ids or ():
                if not is_cdi_name(name):
                    raise InvalidArgument(f"invalid CDI device {name!r}: expected vendor.com/class=name")
        elif not find_gpu_drivers(request):
            raise Unsupported(
                f"{_no_driver_message(request)}: supported drivers are cdi and, for GPUs, {' and '.join(GPU_KINDS)}"
            )


def _no_driver_message(request: DeviceRequest) -> str:
    capabilities = "[" + " ".join(f"[{' '.join(group)}]" for group in request.capabilities or ()) + "]"
    return f'could not select device driver "{request.driver}" with capabilities: {capabilities}'


def inject_cdi_devices(spec: dict[str, Any], requests: Sequence[DeviceRequest], spec_dirs: Sequence[str]) -> None:
    """Apply the CDI edits of the requested devices to an OCI config. Raises InvalidArgument for unknown devices."""
    if not requests:
        return
    cdi = discover_cdi_devices(spec_dirs)
    for note in cdi.warnings:
        log.warning("problem with CDI spec file", reason=note)
    applied: list[CdiContainerEdits] = []
    for name in dict.fromkeys(
        name for request in requests for name in _requested_device_names(request, cdi.devices, spec_dirs)
    ):
        if name not in cdi.devices:
            reason = "; ".join([f"not defined by any valid spec file in {', '.join(spec_dirs)}", *cdi.warnings])
            raise InvalidArgument(f"CDI device injection failed: unresolvable CDI devices {name}: {reason}")
        for edits in cdi.devices[name]:
            if not any(edits is other for other in applied):
                applied.append(edits)
                _apply_edits(spec, edits)


def inject_visible_gpus(spec: dict[str, Any], requests: Sequence[DeviceRequest], spec_dirs: Sequence[str]) -> None:
    """Do the work of NVIDIA's runtime with CDI. Raises InvalidArgument for unknown GPUs.

    Call it before `inject_cdi_devices`, because NVIDIA's CDI files overwrite the variable.
    """
    gpus = read_visible_gpus(spec["process"]["env"])
    if not gpus or has_gpu_request(requests):
        return

    if gpus == [NO_GPU]:
        _inject_nvidia_driver(spec, spec_dirs)
    else:
        names = [f"{GPU_KINDS['nvidia']}={gpu}" for gpu in gpus]
        inject_cdi_devices(spec, [DeviceRequest(driver="cdi", device_ids=names)], spec_dirs)


def _inject_nvidia_driver(spec: dict[str, Any], spec_dirs: Sequence[str]) -> None:
    devices = discover_cdi_devices(spec_dirs).devices
    if name := next(filter(is_nvidia_gpu, devices), None):
        shared_edits, _ = devices[name]
        _apply_edits(spec, shared_edits)


def _requested_device_names(
    request: DeviceRequest, available: Mapping[str, object], spec_dirs: Sequence[str]
) -> list[str]:
    names = resolve_device_request(request, available)
    if names is None:
        raise InvalidArgument(
            f"{_no_driver_message(request)}: no CDI spec file in {', '.join(spec_dirs)} defines a GPU"
        )
    return names


def _apply_edits(spec: dict[str, Any], edits: CdiContainerEdits) -> None:
    """Apply CDI edits as the reference implementation does (container-device-interface, pkg/cdi/container-edits.go)."""
    process, linux = spec["process"], spec["linux"]
    overridden = {text.partition("=")[0] for text in edits.env}
    process["env"] = [text for text in process["env"] if text.partition("=")[0] not in overridden] + edits.env
    groups = [*process["user"].get("additionalGids", ()), *filter(None, edits.additional_gids)]
    process["user"]["additionalGids"] = list(dict.fromkeys(groups))
    for device in edits.device_nodes:
        node = _build_device_node(device, process["user"])
        linux["devices"] = [*(other for other in linux["devices"] if other["path"] != node["path"]), node]
        if node["type"] in ("b", "c") and device.permissions != "none":
            linux["resources"]["devices"].append(
                device_cgroup_rule(node["type"], node["major"], node["minor"], device.permissions or "rwm")
            )
    if edits.mounts:
        _add_mounts(spec, edits.mounts)
    for hook in edits.hooks:
        fields = {"path": hook.path, "args": hook.args, "env": hook.env, "timeout": hook.timeout}
        oci_hook = {name: value for name, value in fields.items() if value}
        spec.setdefault("hooks", {}).setdefault(hook.hook_name, []).append(oci_hook)
    if edits.intel_rdt:
        linux["intelRdt"] = edits.intel_rdt


def _build_device_node(device: CdiDeviceNode, user: Mapping[str, Any]) -> dict[str, Any]:
    """Return the OCI device node, owned by the container's user unless the CDI file says otherwise.

    Raises InvalidArgument if it needs a host device that is missing.
    """
    node: dict[str, Any] = {"type": device.type, "major": device.major, "minor": device.minor}
    if not (device.type == "p" or (device.type and device.major)):
        path = os.path.realpath(device.host_path or device.path)
        node = {"type": "p"} if Path(path).is_fifo() else oci_device_node(path, device.path)
    return node | {
        "path": str(Path(device.path)),
        "fileMode": 0o666 if device.file_mode is None else device.file_mode,
        "uid": user["uid"] if device.uid is None else device.uid,
        "gid": user["gid"] if device.gid is None else device.gid,
    }


def _add_mounts(spec: dict[str, Any], mounts: Sequence[CdiMount]) -> None:
    """Add CDI mounts, replacing those with the same destination. Parents are sorted first, so that no mount hides another."""
    added = {
        os.path.normpath(mount.container_path): {
            "destination": mount.container_path,
            "source": mount.host_path,
            "type": mount.type or "bind",
            "options": mount.options or ["rbind", "ro"],
        }
        for mount in mounts
    }
    existing = [mount for mount in spec["mounts"] if os.path.normpath(mount["destination"]) not in added]
    spec["mounts"] = sorted(
        [*existing, *added.values()], key=lambda mount: os.path.normpath(mount["destination"]).count("/")
    )
