"""Translates `volumes` and `tmpfs` of a compose service into API mounts."""

from __future__ import annotations

from typing import Any

from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys
from common.compose.mount_syntax import expand_short_mount_syntax
from common.compose.names import StackContext, is_compose_mode, is_external_resource
from common.compose.values import (
    ValueParser,
    as_bool,
    as_file_mode,
    as_labels,
    as_size,
    as_str,
    as_str_list,
    parse_compose_value,
    parse_each,
    translate_keys_to_api_fields,
)
from common.compose.volume_options import translate_volume_options
from common.model.shared import EXTERNAL_LABEL
from common.notation.mounts import split_tmpfs
from common.notation.renamed import MOUNT_LABELS
from common.specs.volume_labels import volume_placement_labels

Mount = dict[str, Any]
_LONG_SYNTAX_FIELDS: dict[str, tuple[str, ValueParser]] = {
    "type": ("Type", as_str),
    "source": ("Source", as_str),
    "target": ("Target", as_str),
    "read_only": ("ReadOnly", as_bool),
    "consistency": ("Consistency", as_str),
}
_OPTIONS: dict[str, tuple[str, dict[str, tuple[str, ValueParser]]]] = {
    "bind": (
        "BindOptions",
        {"propagation": ("Propagation", as_str), "create_host_path": ("CreateMountpoint", as_bool)},
    ),
    "volume": (
        "VolumeOptions",
        {"nocopy": ("NoCopy", as_bool), "subpath": ("Subpath", as_str), "labels": ("Labels", as_labels)},
    ),
    "image": ("ImageOptions", {"subpath": ("Subpath", as_str)}),
    "tmpfs": ("TmpfsOptions", {"size": ("SizeBytes", as_size), "mode": ("Mode", as_file_mode)}),
}
_RECURSIVE = {
    "enabled": "",
    "disabled": "NonRecursive",
    "writable": "ReadOnlyNonRecursive",
    "readonly": "ReadOnlyForceRecursive",
}
_VOLUME_KEYS = ("external", "name", "driver", "driver_opts", "labels")


def translate_mounts(service: dict[str, Any], names: StackContext, where: str) -> list[Mount]:
    must_exist = is_compose_mode(service)
    mounts = parse_each(
        service.get("volumes"), f"{where}.volumes", lambda value, path: _mount(value, names, path, must_exist)
    )
    return mounts + [_tmpfs(value, f"{where}.tmpfs") for value in as_str_list(service.get("tmpfs"), f"{where}.tmpfs")]


def _mount(value: Any, names: StackContext, where: str, must_exist: bool) -> Mount:
    """Translate one mount. With `must_exist`, an external volume must already exist."""
    mount = _parse_long_syntax(expand_short_mount_syntax(value, where), where)
    if mount["Type"] == "bind" and not mount.get("Source"):
        raise ComposeError(where, "a bind mount requires a source")
    if mount["Type"] == "volume" and mount.get("Source"):
        _resolve_named_volume(mount, names, where, must_exist)
    return mount


def _parse_long_syntax(value: dict[str, Any], where: str) -> Mount:
    entry = check_compose_keys(value, (*_LONG_SYNTAX_FIELDS, *_OPTIONS), where)
    if not entry.get("type") or not entry.get("target"):
        raise ComposeError(where, "type and target are required")
    mount: Mount = {
        name: setting
        for name, setting in translate_keys_to_api_fields(entry, _LONG_SYNTAX_FIELDS, where).items()
        if setting
    }
    for key, (name, table) in _OPTIONS.items():
        allowed = (*table, "recursive", "selinux") if key == "bind" else table
        section = check_compose_keys(entry.get(key), allowed, f"{where}.{key}")
        options = translate_keys_to_api_fields(section, table, f"{where}.{key}")
        if recursive := as_str(section.get("recursive"), f"{where}.{key}.recursive"):
            if recursive not in _RECURSIVE:
                raise ComposeError(
                    f"{where}.{key}.recursive", f"unknown mode {recursive!r}: use {', '.join(_RECURSIVE)}"
                )
            options[_RECURSIVE[recursive]] = bool(_RECURSIVE[recursive])
        if options := {option: setting for option, setting in options.items() if setting}:
            mount[name] = options
    return mount


def _tmpfs(value: str, where: str) -> Mount:
    """Parse PATH[:size=64m,mode=1777,noexec]."""
    path, options = parse_compose_value(split_tmpfs, value, where)
    mount: Mount = {"Type": "tmpfs", "Target": path}
    fields: dict[str, Any] = {}
    for option in filter(None, options.split(",")):
        name, equals, setting = option.partition("=")
        if name == "size" and not setting.endswith("%"):
            fields["SizeBytes"] = as_size(setting, where)
        elif name == "mode":
            fields["Mode"] = as_file_mode(setting, where)
        else:
            fields.setdefault("Options", []).append([name, setting] if equals else [name])
    return {**mount, "TmpfsOptions": fields} if fields else mount


def _resolve_named_volume(mount: Mount, names: StackContext, where: str, must_exist: bool) -> None:
    """Set the full name, labels and driver of a named volume on `mount`."""
    name = mount["Source"]
    mount["Source"] = names.resolve_name("volumes", name, where)
    path = f"volumes.{name}"
    entry = check_compose_keys(names.compose["volumes"][name], _VOLUME_KEYS, path)
    options = mount.setdefault("VolumeOptions", {})
    extra_labels = translate_volume_options(entry, path)
    if is_external_resource(entry, path):
        labels = {
            **(options.get("Labels", {}) if must_exist else {}),
            **as_labels(entry.get("labels"), f"{path}.labels"),
        }
        if dropped := [*volume_placement_labels(labels)]:
            names.notes.append(
                f"Ignoring label {MOUNT_LABELS.current_name(dropped[0])} of {where}: volume {name} is external"
            )
        if must_exist:
            options["Labels"] = {EXTERNAL_LABEL: ""}
        return
    options["Labels"] = {
        **options.get("Labels", {}),
        **as_labels(entry.get("labels"), f"{path}.labels"),
        **names.labels,
    }
    options["Labels"] |= extra_labels
    if entry.get("driver") or entry.get("driver_opts"):
        driver_opts = as_labels(entry.get("driver_opts"), f"{path}.driver_opts")
        options["DriverConfig"] = {"Name": as_str(entry.get("driver"), path) or "local", "Options": driver_opts}
