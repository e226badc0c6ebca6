"""Reads Container Device Interface (CDI) specs, in which vendors describe what a container needs in order to use each device."""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec

from common.api.parse import parse_json
from common.errors import InvalidArgument

HookName = Literal["prestart", "createRuntime", "createContainer", "startContainer", "poststart", "poststop"]


class _CdiStruct(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """Serves as the base of all CDI structs. Unknown fields are reported as warnings."""


class CdiDeviceNode(_CdiStruct, frozen=True, kw_only=True):
    """Describes a device node. Type and numbers default to the host device's. `permissions` is "none" or part of "rwm"."""

    path: str
    host_path: str = ""
    type: Literal["", "b", "c", "u", "p"] = ""
    major: int = 0
    minor: int = 0
    permissions: Annotated[str, msgspec.Meta(pattern=r"^([rwm]*|none)$")] = ""
    file_mode: int | None = None
    uid: int | None = None
    gid: int | None = None


class CdiMount(_CdiStruct, frozen=True, kw_only=True):
    host_path: str
    container_path: str
    options: list[str] = []
    type: str = ""


class CdiHook(_CdiStruct, frozen=True, kw_only=True):
    hook_name: HookName
    path: str
    args: list[str] = []
    env: list[str] = []
    timeout: int | None = None


class CdiContainerEdits(_CdiStruct, frozen=True, kw_only=True):
    env: list[str] = []
    device_nodes: list[CdiDeviceNode] = []
    mounts: list[CdiMount] = []
    hooks: list[CdiHook] = []
    additional_gids: list[int] = []
    intel_rdt: dict[str, Any] = {}


class CdiDevice(_CdiStruct, frozen=True, kw_only=True):
    name: str
    container_edits: CdiContainerEdits = CdiContainerEdits()
    annotations: dict[str, str] = {}


class CdiSpecFile(_CdiStruct, frozen=True, kw_only=True):
    cdi_version: str = ""
    kind: str
    devices: list[CdiDevice] = []
    container_edits: CdiContainerEdits = CdiContainerEdits()
    annotations: dict[str, str] = {}


class CdiDevices(msgspec.Struct, frozen=True):
    """Holds the container edits for each device by fully qualified name, and warnings about what was ignored."""

    devices: dict[str, list[CdiContainerEdits]] = {}
    warnings: list[str] = []


def discover_cdi_devices(directories: Iterable[str]) -> CdiDevices:
    """Load the CDI specs. Later directories take precedence, and a device defined twice in one directory is ignored."""
    result, origins, ambiguous = CdiDevices(), dict[str, Path](), set[str]()
    for directory in dict.fromkeys(directories):
        for path in sorted(Path(directory).glob("*.*")):
            if path.suffix not in (".json", ".yaml", ".yml") or (file := _read_spec(path, result.warnings)) is None:
                continue
            for device in file.devices:
                name = f"{file.kind}={device.name}"
                if name in origins and origins[name].parent == path.parent:
                    ambiguous.add(name)
                    result.warnings.append(
                        f"device {name} is ignored because both {origins[name]} and {path} define it"
                    )
                origins[name] = path
                result.devices[name] = [file.container_edits, device.container_edits]
    for name in ambiguous:
        del result.devices[name]
    return result


def _read_spec(path: Path, warnings: list[str]) -> CdiSpecFile | None:
    try:
        file, unknown = _parse_spec(path.read_bytes())
    except (OSError, TypeError, msgspec.MsgspecError, InvalidArgument) as error:
        warnings.append(f"failed to load {path}: {str(error).removeprefix('invalid request: ')}")
        return None
    if unknown:
        warnings.append(f"ignoring unsupported fields in {path}: {', '.join(unknown)}")
    return file


@lru_cache(maxsize=64)  # every node description lists the devices, and parsing YAML is slow
def _parse_spec(content: bytes) -> tuple[CdiSpecFile, tuple[str, ...]]:
    """Return the spec and the paths of its unknown fields."""
    unknown: list[str] = []
    file = parse_json(msgspec.json.encode(msgspec.yaml.decode(content)), CdiSpecFile, unknown)
    return file, tuple(unknown)
