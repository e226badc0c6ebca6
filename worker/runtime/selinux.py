"""Chooses SELinux labels for a container's process and files, and relabels the host paths shared with it.

The host's policy defines the container types. Each container gets a unique pair of MCS categories, which isolates it from the
others.
"""

from __future__ import annotations

import errno
import os
import random
from collections.abc import Collection, Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import NamedTuple

from common.errors import InvalidArgument, ShoalError
from common.settings import DaemonSettings

LABEL_FIELDS = ("user", "role", "type", "level", "filetype")  # keys of --security-opt label=KEY:VALUE
_ENFORCE_FILE = Path("/sys/fs/selinux/enforce")
_POLICY_DIR = Path("/etc/selinux")
_XATTR_NAME = "security.selinux"
_CATEGORY_COUNT = 1024
_SHARED_LEVEL = "s0"
_PROTECTED_PATHS = frozenset(
    {
        "/", "/bin", "/boot", "/dev", "/etc", "/etc/passwd", "/etc/pki", "/etc/shadow", "/home", "/lib", "/lib64", "/media", "/opt",
        "/proc", "/root", "/run", "/sbin", "/srv", "/sys", "/tmp", "/usr", "/var", "/var/lib", "/var/log",
    }
)  # fmt: skip


class SelinuxLabels(NamedTuple):
    """Holds a container's labels. `process` is "" if it runs with the daemon's label; both are "" if SELinux is not in use."""

    process: str = ""
    files: str = ""


def is_selinux_enabled(settings: DaemonSettings) -> bool:
    return settings.selinux_enabled and is_selinux_supported()


@cache
def is_selinux_supported() -> bool:
    return _ENFORCE_FILE.exists()


def allocate_selinux_labels(options: Mapping[str, str], used_levels: Collection[str]) -> SelinuxLabels:
    """Choose labels for a new container. Raises ShoalError if the policy has no container types.

    The keys of `options` are LABEL_FIELDS or "disable". `used_levels` holds the levels of other containers.
    """
    contexts = _container_contexts()
    if not {"process", "file"} <= contexts.keys():
        raise ShoalError(
            f"the SELinux policy in {_POLICY_DIR} defines no container types: install container-selinux, or omit --selinux-enabled"
        )
    level = options.get("level") or _unused_level(used_levels)
    files = _override_context(
        contexts["file"], {"user": options.get("user", ""), "type": options.get("filetype", "")}, level
    )
    if "disable" in options:
        return SelinuxLabels("", files)
    return SelinuxLabels(_override_context(contexts["process"], options, level), files)


def selinux_level(label: str) -> str:
    return ":".join(label.split(":")[3:])


def _override_context(context: str, overrides: Mapping[str, str], level: str) -> str:
    """Return `context` with the requested fields and level. Under a policy without levels, a context has only three fields."""
    parts = context.split(":")
    fields = [overrides.get(key) or part for key, part in zip(LABEL_FIELDS[:3], parts, strict=False)]
    return ":".join([*fields, level] if len(parts) > 3 else fields)


def _unused_level(used_levels: Collection[str]) -> str:
    while True:
        low, high = sorted(random.sample(range(_CATEGORY_COUNT), 2))
        if (level := f"s0:c{low},c{high}") not in used_levels:
            return level


@cache
def _container_contexts() -> dict[str, str]:
    """Return the policy's container contexts, keyed by `process`, `file` and so on."""
    policy = next(
        (value for name, value in _read_key_values(_POLICY_DIR / "config") if name == "SELINUXTYPE"), "targeted"
    )
    return dict(_read_key_values(_POLICY_DIR / policy / "contexts/lxc_contexts"))


def _read_key_values(file: Path) -> Iterator[tuple[str, str]]:
    """Parse lines of the form `name = "value"`. A missing file yields nothing."""
    try:
        lines = file.read_text().splitlines()
    except FileNotFoundError:
        return
    for line in lines:
        name, equals, value = line.partition("=")
        if equals and not name.lstrip().startswith("#"):
            yield name.strip(), value.strip().strip('"')


def selinux_mount_option(label: str) -> str:
    """Return a suffix for mount options that gives all files of the file system this label."""
    return f',context="{label}"' if label else ""


def selinux_label_layer_image(image: Path) -> None:
    """Make a layer image readable by all containers. The kernel reads the image with the label of each accessing process."""
    if is_selinux_supported() and (label := _container_contexts().get("ro_file")):
        _set_label(str(image), os.fsencode(label) + b"\0")


def copy_selinux_label(source: Path, fd: int) -> None:
    if is_selinux_supported() and (label := _get_label(str(source))):
        os.setxattr(fd, _XATTR_NAME, label)


def selinux_relabel(path: str, label: str, *, shared: bool) -> None:
    """Recursively give `path` a container's file label or, with `shared`, one that all containers can access. May be slow.

    Raises InvalidArgument for the host's system directories.
    """
    if os.path.realpath(path) in _PROTECTED_PATHS:
        raise InvalidArgument(
            f"SELinux relabeling of {path} is not allowed: mount a subdirectory, or omit the z and Z options"
        )
    value = os.fsencode(_override_context(label, {}, _SHARED_LEVEL) if shared else label) + b"\0"
    _set_label(path, value)
    for parent, dirs, files in os.walk(path):
        for name in (*dirs, *files):
            _set_label(os.path.join(parent, name), value)


def _set_label(path: str, value: bytes) -> None:
    """Set a label, skipping files that have been deleted or whose file system has no labels."""
    try:
        if _get_label(path).rstrip(b"\0") + b"\0" != value:
            os.setxattr(path, _XATTR_NAME, value, follow_symlinks=False)
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENOTSUP):
            raise InvalidArgument(f"failed to set SELinux label on {path}: {error.strerror}") from None


def _get_label(path: str) -> bytes:
    try:
        return os.getxattr(path, _XATTR_NAME, follow_symlinks=False)
    except OSError as error:
        if error.errno != errno.ENODATA:
            raise
        return b""
