"""Gives a preview its own networks, secrets, configs and volumes. A result of True means that the violation is resolved."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection
from typing import Any

from common.compose.mount_syntax import expand_short_mount_syntax
from common.compose.names import StackContext, is_external_resource
from common.model import Config, Network, Secret
from common.model.kinds import kind_noun
from common.model.shared import Mount
from common.project_paths import CONTENT_NAME, display_path, path_below
from common.projectfiles.deployed import MOVED_TO_KEY, PATH_KEY
from manager.stacks.preview_conflicts.override_file import RESET, OverrideFile
from manager.validation.confinement_policy import Violation
from manager.validation.preview_policy import PreviewPolicy

KINDS_BY_SECTION: dict[str, type[Any]] = {"networks": Network, "secrets": Secret, "configs": Config}
_SYSTEM_DIRECTORIES = ("/dev/", "/etc/", "/proc/", "/run/", "/sys/", "/var/run/")


def find_keys(file: OverrideFile, stack: str, section: str, name: str) -> list[str]:
    """Return the keys under which the project declares the object with this name."""
    entries = file.project.get(section, {})
    names = StackContext(stack, {section: entries})
    return [key for key in entries if names.resolve_name(section, key, "") == name]


def fix_declared_object(
    file: OverrideFile, policy: PreviewPolicy, section: str, key: str, violation: Violation
) -> bool:
    match violation.field:
        case "name" if policy.is_listed(KINDS_BY_SECTION[section], violation.value):
            file.override((section, key), {"name": violation.value, "external": True})
            return True
        case "labels":
            file.set((section, key, "labels", violation.value), RESET)
            return True
        case "options":
            return file.reset((section, key, "driver_opts", violation.value))
    return file.reset((section, key, violation.field))


def fix_reference(file: OverrideFile, stack: str, kind: type[Any], name: str) -> bool:
    noun = kind_noun(kind)
    section = f"{noun}s"
    keys = find_keys(file, stack, section, name)
    for key in keys:
        if not is_external_resource(file.project[section][key], ""):
            continue  # `fix_declared_object` removes its name

        file.notes.append(f"To use the existing {noun} {name} instead, an admin adds it to the group's --{noun}.")
        if kind is Network:
            file.override((section, key), {})
        else:
            variable = re.sub(r"[^A-Z0-9]", "_", f"preview_{noun}_{key}".upper())
            file.override((section, key), {"environment": variable})
            file.required_variables.append(variable)
    return bool(keys)


def fix_named_volume(file: OverrideFile, stack: str, name: str) -> bool:
    is_fixed = False
    for key in find_keys(file, stack, "volumes", name):
        for setting in ("name", "external", "driver", "driver_opts"):
            is_fixed |= file.reset(("volumes", key, setting))
    return is_fixed


def fix_host_mounts(file: OverrideFile, service: str, mounts: Collection[Mount]) -> None:
    """Replace data directories with volumes, and remove the other mounts."""
    path = ("services", service, "volumes")
    replacements = []
    for mount in mounts:
        if _is_data_directory(mount):
            key = "host-" + re.sub(r"[^a-zA-Z0-9_]+", "-", mount.source).strip("-")
            file.set(("volumes", key), {})
            replacements.append({"type": "volume", "source": key, "target": mount.target})
        else:
            file.notes.append(
                f"Service {service} loses {mount.target}. If it needs that, mount a path of the project there, "
                "or leave the service out with `profiles: [production]`."
            )

    if len(replacements) == len(mounts):  # mounts are merged by their targets
        file.set(path, replacements)
        return

    targets = {mount.target for mount in mounts}
    entries = (expand_short_mount_syntax(entry, "") for entry in file.read_original(path))
    kept = [_restore_project_path(entry) for entry in entries if entry["target"] not in targets]
    file.override(path, [*kept, *replacements])


def _is_data_directory(mount: Mount) -> bool:
    has_extension = bool(posixpath.splitext(mount.source)[1])
    return not (mount.read_only or has_extension or f"{mount.source}/".startswith(_SYSTEM_DIRECTORIES))


def _restore_project_path(entry: dict[str, Any]) -> dict[str, Any]:
    """Return a mount as the compose file has it. The client has turned those of project paths into volumes and images."""
    if PATH_KEY not in entry:
        return entry
    root = entry.get(MOVED_TO_KEY, entry[PATH_KEY])
    subpath = (entry.get("volume") or {}).get("subpath", CONTENT_NAME)
    path = posixpath.normpath(f"{root}/{path_below(CONTENT_NAME, subpath) or ''}")

    restored = {"type": "bind", "source": display_path(path), "target": entry["target"]}
    if entry.get("read_only"):
        restored["read_only"] = True
    return restored
