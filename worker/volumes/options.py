"""Validates the local driver's mount options (type, device and o), and mounts the volumes that have them."""

from __future__ import annotations

import asyncio
import os
import re
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from common.errors import InvalidArgument, ShoalError, Unsupported
from common.text.addresses import bracket_ipv6

_REQUIRED_WITH = {"device": ("type",), "type": ("device",), "o": ("device", "type")}
_PASSWORD_PATTERN = re.compile(r"(^|,)(pass\w*|secret)=")
_FS_TYPE_PATTERN = re.compile(r"[a-z0-9][a-z0-9_.-]*")


def validate_volume_options(options: Mapping[str, str]) -> dict[str, str]:
    """Return a validated copy of the options. Raises InvalidArgument, with Docker's messages, for unknown or incomplete ones."""
    if "size" in options:
        raise Unsupported(
            "volume option 'size' requires project quotas, which are not supported: use type=tmpfs with o=size=…"
        )
    for name, value in options.items():
        if name not in _REQUIRED_WITH:
            raise InvalidArgument(f'invalid option: "{name}"')
        for other in _REQUIRED_WITH[name]:
            if not options.get(other):
                raise InvalidArgument(f'missing required option: "{other}"')
        if "\0" in value:
            raise InvalidArgument(f"volume option {name!r} must not contain a NUL byte")
    if options and not _FS_TYPE_PATTERN.fullmatch(options["type"]):
        raise InvalidArgument(f"invalid volume type {options['type']!r}")
    return dict(options)


def is_local_device(options: Mapping[str, str]) -> bool:
    """Return whether the volume is known to be in this node's memory or at one of its paths. `//HOST/SHARE` is not a path."""
    device = options["device"]
    return options["type"] == "tmpfs" or (device.startswith("/") and not device.startswith("//"))


def volume_mount_arguments(options: Mapping[str, str]) -> tuple[str, str]:
    """Return the device and options for mount(8), which expects the NFS server in the device instead of in Docker's `addr=`."""
    device, flags = options["device"], [flag for flag in options.get("o", "").split(",") if flag]
    if options["type"] in ("nfs", "nfs4") and device.startswith(":"):
        server = next((flag.removeprefix("addr=") for flag in flags if flag.startswith("addr=")), "")
        device = bracket_ipv6(server) + device
        flags = [flag for flag in flags if not flag.startswith("addr=")]
    return device, ",".join(flags)


@contextmanager
def _mount_command(options: Mapping[str, str], target: Path) -> Iterator[list[str]]:
    """Yield the mount(8) command. A password is passed in an in-memory fstab, because all users can read process arguments."""
    device, flags = volume_mount_arguments(options)
    if not _PASSWORD_PATTERN.search(flags):
        yield ["mount", "-t", options["type"], *(["-o", flags] if flags else []), "--", device, str(target)]
        return
    fstab_fd = os.memfd_create("mount")
    try:
        os.write(
            fstab_fd, " ".join(map(_escape_fstab_field, (device, str(target), options["type"], flags))).encode() + b"\n"
        )
        yield ["mount", "-T", f"/proc/{os.getpid()}/fd/{fstab_fd}", "--", str(target)]
    finally:
        os.close(fstab_fd)


def _escape_fstab_field(field: str) -> str:
    """Escape the characters that would end an fstab(5) field, in octal."""
    return re.sub(r"[\s\\#]", lambda match: f"\\{ord(match[0]):03o}", field)


async def mount_volume(options: Mapping[str, str], target: Path) -> None:
    """Mount the volume at `target` with mount(8), which understands every file system's options. Raises ShoalError on failure."""
    with _mount_command(options, target) as command:
        process = await asyncio.create_subprocess_exec(*command, stdin=DEVNULL, stdout=DEVNULL, stderr=PIPE)
        _, stderr = await process.communicate()
    if process.returncode:
        reason = stderr.decode(errors="replace").partition("\n")[0] or f"mount exited with status {process.returncode}"
        raise ShoalError(f"failed to mount local volume: {reason}")
