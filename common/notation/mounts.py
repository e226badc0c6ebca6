"""Parses mounts: -v SOURCE:TARGET[:OPTIONS], --mount type=… and --tmpfs PATH[:OPTIONS]."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from typing import Any

from common.notation.fields import parse_bool_field, parse_csv_options, parse_int_field
from common.notation.units import parse_bytes

Mount = dict[str, Any]
Setter = Callable[[Mount, str, str | None], None]

MOUNT_TYPES = ("bind", "volume", "tmpfs", "image", "cluster", "npipe")


def split_volume_flags(values: Iterable[str]) -> tuple[list[str], dict[str, dict[str, Any]]]:
    """Split -v arguments into binds, with relative paths made absolute, and the targets of anonymous volumes."""
    binds: list[str] = []
    anonymous: dict[str, dict[str, Any]] = {}
    for value in values:
        source, colon, rest = value.partition(":")
        if not value or (colon and not rest):
            raise ValueError(f"invalid volume {value!r}: expected SOURCE:TARGET[:OPTIONS] or TARGET")
        if not colon:
            anonymous[value] = {}
        elif not source:
            raise ValueError(f"invalid volume {value!r}: the source is empty")
        else:
            binds.append(f"{_absolute(source)}:{rest}")
    return binds, anonymous


def split_tmpfs(text: str) -> tuple[str, str]:
    path, _, options = text.partition(":")
    if not path.startswith("/"):
        raise ValueError(f"invalid tmpfs {text!r}: the path must be absolute")
    return path, options


def parse_mount(text: str) -> Mount:
    """Parse type=bind,source=/a,target=/b,readonly to a Mount."""
    mount: Mount = {"Type": "volume"}
    for name, value in parse_csv_options(text, _FIELDS):
        _FIELDS[name](mount, name, value)
    _validate_mount(mount, text)
    return mount


def _validate_mount(mount: Mount, text: str) -> None:
    kind = mount["Type"]
    if not mount.get("Target"):
        raise ValueError(f"invalid mount {text!r}: target is required")
    for section in ("BindOptions", "VolumeOptions", "TmpfsOptions", "ImageOptions"):
        if section in mount and section.lower().removesuffix("options") != kind:
            raise ValueError(f"invalid mount {text!r}: {section} cannot be used with type={kind}")
    if kind in ("bind", "image") and not mount.get("Source"):
        raise ValueError(f"invalid mount {text!r}: type={kind} requires a source")
    if kind == "bind":
        mount["Source"] = _absolute(mount["Source"])
    if kind == "tmpfs" and mount.get("Source"):
        raise ValueError(f"invalid mount {text!r}: type=tmpfs does not accept a source")


def _absolute(source: str) -> str:
    return os.path.abspath(source) if source.startswith(".") else source


def _string_setter(path: str) -> Setter:
    def set_text(mount: Mount, name: str, value: str | None) -> None:
        if not value:
            raise ValueError(f"invalid mount: {name} requires a value")
        _set_nested(mount, path, value)

    return set_text


def _bool_setter(path: str) -> Setter:
    return lambda mount, name, value: _set_nested(mount, path, parse_bool_field(name, value))


def _pair_setter(path: str) -> Setter:
    def set_pair(mount: Mount, name: str, value: str | None) -> None:
        key, _, setting = (value or "").partition("=")
        if not key:
            raise ValueError(f"invalid mount: {name} requires key=value")
        section, field = path.split(".")
        mount.setdefault(section, {}).setdefault(field, {})[key] = setting

    return set_pair


def _set_driver_option(mount: Mount, name: str, value: str | None) -> None:
    key, _, setting = (value or "").partition("=")
    driver = mount.setdefault("VolumeOptions", {}).setdefault("DriverConfig", {})
    driver.setdefault("Options", {})[key] = setting


def _set_type(mount: Mount, name: str, value: str | None) -> None:
    if value not in MOUNT_TYPES:
        raise ValueError(f"invalid mount type {value!r}: must be one of {', '.join(MOUNT_TYPES)}")
    mount["Type"] = value


def _set_recursive(mount: Mount, name: str, value: str | None) -> None:
    settings = {"enabled": {}, "disabled": {"NonRecursive": True}, "writable": {"ReadOnlyNonRecursive": True}}
    options = {**settings, "readonly": {"ReadOnlyForceRecursive": True}}.get(value or "")
    if options is None:
        raise ValueError(f"invalid bind-recursive {value!r}: must be enabled, disabled, writable or readonly")
    mount.setdefault("BindOptions", {}).update(options)


def _set_tmpfs_size(mount: Mount, name: str, value: str | None) -> None:
    _set_nested(mount, "TmpfsOptions.SizeBytes", parse_bytes(value or ""))


def _set_tmpfs_mode(mount: Mount, name: str, value: str | None) -> None:
    _set_nested(mount, "TmpfsOptions.Mode", parse_int_field(name, value, 8))


def _set_nested(mount: Mount, path: str, value: Any) -> None:
    *sections, field = path.split(".")
    for section in sections:
        mount = mount.setdefault(section, {})
    mount[field] = value


_FIELDS: dict[str, Setter] = {
    "type": _set_type,
    "source": _string_setter("Source"),
    "src": _string_setter("Source"),
    "target": _string_setter("Target"),
    "dst": _string_setter("Target"),
    "destination": _string_setter("Target"),
    "readonly": _bool_setter("ReadOnly"),
    "ro": _bool_setter("ReadOnly"),
    "consistency": _string_setter("Consistency"),
    "bind-propagation": _string_setter("BindOptions.Propagation"),
    "bind-nonrecursive": _bool_setter("BindOptions.NonRecursive"),
    "bind-recursive": _set_recursive,
    "bind-create-src": _bool_setter("BindOptions.CreateMountpoint"),
    "volume-subpath": _string_setter("VolumeOptions.Subpath"),
    "volume-nocopy": _bool_setter("VolumeOptions.NoCopy"),
    "volume-label": _pair_setter("VolumeOptions.Labels"),
    "volume-driver": _string_setter("VolumeOptions.DriverConfig.Name"),
    "volume-opt": _set_driver_option,
    "image-subpath": _string_setter("ImageOptions.Subpath"),
    "tmpfs-size": _set_tmpfs_size,
    "tmpfs-mode": _set_tmpfs_mode,
}
