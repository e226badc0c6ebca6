"""Detects AppArmor and loads the default profile on first use.

The default profile has Docker's name and restrictions. It denies mounting, writing to /proc and /sys outside the container's own
cgroup, reading kernel internals, and signals and ptrace across the container boundary.
"""

from __future__ import annotations

import asyncio
import shutil
from functools import cache
from pathlib import Path

import structlog

from common.errors import InvalidArgument, ShoalError

log = structlog.get_logger()

DEFAULT_PROFILE = "docker-default"
UNCONFINED = "unconfined"
_PROFILES_FILE = Path("/sys/kernel/security/apparmor/profiles")
_ABI_FILE = Path("/etc/apparmor.d/abi/3.0")
# a profile that Docker or an earlier release loaded under the same name may differ
_loaded_by_this_process: set[str] = set()
_PROFILE_RULES = f"""profile {DEFAULT_PROFILE} flags=(attach_disconnected,mediate_deleted) {{
  capability,
  file,
  network,
  deny network alg,
  umount,
  deny mount,

  signal (receive) peer={UNCONFINED},
  # AppArmor 4 runs the OCI runtimes, which deliver stop signals, under their own profiles.
  signal (receive) peer=runc,
  signal (receive) peer=crun,
  signal (send, receive) peer={DEFAULT_PROFILE},
  ptrace (read, readby, trace, tracedby) peer={DEFAULT_PROFILE},
  # With no-new-privileges, the host's profile for the runtime or for a program's path is stacked with this one.
  signal (send, receive) peer="*//&{DEFAULT_PROFILE}",
  signal (send, receive) peer="{DEFAULT_PROFILE}//&*",
  ptrace (read, readby, trace, tracedby) peer="*//&{DEFAULT_PROFILE}",
  ptrace (read, readby, trace, tracedby) peer="{DEFAULT_PROFILE}//&*",

  # In /proc, only process directories and the settings of the container's namespaces are writable.
  deny /proc/* w,
  deny /proc/{{[^1-9],[^1-9][^0-9],[^1-9s][^0-9y][^0-9s],[^1-9][^0-9][^0-9][^0-9/]*}}/** w,
  deny /proc/sys/[^k]** w,
  deny /proc/sys/kernel/{{?,??,[^s][^h][^m]**}} w,
  deny /proc/{{kcore,kmem,mem,sysrq-trigger}} rwklx,

  # In /sys, only the container's cgroup is writable.
  deny /sys/[^f]*/** wklx,
  deny /sys/f[^s]*/** wklx,
  deny /sys/fs/[^c]*/** wklx,
  deny /sys/fs/c[^g]*/** wklx,
  deny /sys/fs/cg[^r]*/** wklx,
  deny /sys/{{firmware,devices/virtual/powercap,kernel/security}}/** rwklx,
}}
"""


@cache
def is_apparmor_supported() -> bool:
    """Return whether the kernel enforces AppArmor and apparmor_parser is installed."""
    return _PROFILES_FILE.exists() and shutil.which("apparmor_parser") is not None


def loaded_apparmor_profiles() -> set[str]:
    try:
        return {line.rpartition(" (")[0] for line in _PROFILES_FILE.read_text().splitlines()}
    except OSError:
        return set()


async def ensure_apparmor_profile(profile: str) -> None:
    """Ensure that `profile` is loaded. Only the default profile is loaded on demand.

    Raises InvalidArgument if any other profile is not loaded. A failure to load raises ShoalError, so that the container never runs
    unconfined.
    """
    if profile == UNCONFINED or (
        profile in loaded_apparmor_profiles() and (profile != DEFAULT_PROFILE or profile in _loaded_by_this_process)
    ):
        return
    if profile != DEFAULT_PROFILE:
        raise InvalidArgument(f"AppArmor profile {profile!r} is not loaded on this host: load it with apparmor_parser")
    process = await asyncio.create_subprocess_exec(
        "apparmor_parser", "--replace", "--skip-cache",
        stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.DEVNULL, stderr=asyncio.subprocess.PIPE,
    )  # fmt: skip
    _, stderr = await process.communicate(_profile_source().encode())
    if process.returncode:
        reason = stderr.decode(errors="replace").strip()
        raise ShoalError(f"failed to load AppArmor profile {DEFAULT_PROFILE!r}: {reason}")
    _loaded_by_this_process.add(profile)


async def refresh_default_profile() -> None:
    """Replace a loaded default profile, so that containers that an earlier release started get the current rules."""
    if not is_apparmor_supported() or DEFAULT_PROFILE not in loaded_apparmor_profiles():
        return
    try:
        await ensure_apparmor_profile(DEFAULT_PROFILE)
    except (ShoalError, OSError) as error:
        log.warning("running containers keep their earlier AppArmor profile", reason=str(error))


def _profile_source() -> str:
    """Return the default profile, pinned to ABI 3.0 if the parser supports it.

    Without the pin, newer kernels apply rules that the profile does not cover and deny UNIX sockets.
    """
    return f"abi <abi/3.0>,\n{_PROFILE_RULES}" if _ABI_FILE.exists() else _PROFILE_RULES
