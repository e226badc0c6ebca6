"""Lists the executables and libraries that Shoal requires on a host, and the packages that provide them."""

from __future__ import annotations

import ctypes
import fcntl
import os
import platform
import shutil
import signal
import sys
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from common.errors import InvalidArgument
from common.settings import DaemonSettings


class HostRequirement(NamedTuple):
    """Describes an executable on the PATH or a shared library, with its `apt` and `dnf` packages.

    If it is `essential`, the daemon cannot start without it. Otherwise, only the feature in `purpose` depends on it.
    `other_paths` are locations outside the PATH, and `rhel_repository` has the package if RHEL's default repositories do not.
    """

    name: str
    purpose: str
    apt: str
    dnf: str
    essential: bool = False
    other_paths: tuple[str, ...] = ()
    rhel_repository: str = ""

    def find_executable(self) -> str | None:
        return next(filter(None, map(shutil.which, (self.name, *self.other_paths))), None)

    @property
    def is_installed(self) -> bool:
        if ".so" not in self.name:
            return self.find_executable() is not None
        try:
            ctypes.CDLL(self.name)
        except OSError:
            return False
        return True


CATATONIT = HostRequirement(
    "catatonit",
    "shoal run --init",
    "catatonit",
    "catatonit",
    other_paths=("/usr/libexec/catatonit/catatonit", "/usr/libexec/podman/catatonit"),
    rhel_repository="CRB",
)
REQUIREMENTS = (
    HostRequirement("conmon", "captures container output and exit codes", "conmon", "conmon", essential=True),
    HostRequirement("crun", "runs containers", "crun", "crun", essential=True),
    HostRequirement(
        "libnftables.so.1", "published ports and network isolation", "libnftables1", "nftables", essential=True
    ),
    HostRequirement("mount", "volumes on NFS and other file systems", "mount", "util-linux"),
    HostRequirement("ps", "shoal top", "procps", "procps-ng"),
    CATATONIT,
    HostRequirement("haproxy", "HTTP and HTTPS routing to services", "haproxy", "haproxy"),
    HostRequirement("git", "builds and deployments from git repositories", "git", "git-core"),
    HostRequirement("restic", "volume backups", "restic", "restic", rhel_repository="EPEL"),
)
# Python omits these if it was compiled against an old C library, as portable builds are.
_PYTHON_FEATURES = ((os, "memfd_create"), (os, "pidfd_open"), (signal, "pidfd_send_signal"), (fcntl, "F_ADD_SEALS"))
_DISTRIBUTIONS_WITH_EPEL_PACKAGE = ("almalinux", "centos", "rocky")
_PACKAGE_MANAGERS: dict[str, tuple[Sequence[str], Callable[[HostRequirement], str]]] = {
    "apt-get": (("apt-get", "install", "--yes", "--no-install-recommends"), lambda need: need.apt),
    "dnf": (("dnf", "install", "--assumeyes"), lambda need: need.dnf),
}


def missing_requirements(settings: DaemonSettings | None = None) -> list[HostRequirement]:
    """Return the missing requirements, except those for which `settings` names a replacement."""
    replaced = _overridden_executables(settings) if settings else {}
    return [req for req in REQUIREMENTS if req.name not in replaced and not req.is_installed]


def _overridden_executables(settings: DaemonSettings) -> dict[str, str]:
    configured = {"crun": settings.runtime, "conmon": settings.conmon}
    return {name: executable for name, executable in configured.items() if executable != name}


def package_install_command(requirements: Iterable[HostRequirement]) -> list[str]:
    """Return the command that installs the requirements, or [] if the package manager is not supported."""
    for executable, (command, package) in _PACKAGE_MANAGERS.items():
        if shutil.which(executable):
            return [*command, *(package(req) for req in requirements)]
    return []


def describe_installation(missing: Sequence[HostRequirement]) -> str:
    """Return the steps that install the requirements on this host."""
    command = package_install_command(missing)
    if not command:
        return f"install {', '.join(item.name for item in missing)} with this host's package manager"

    if command[0] == "apt-get":
        steps = ["run `apt-get update`"]  # a new server has no package lists
    else:
        steps = [_describe_enabling_repository(item.rhel_repository) for item in missing if item.rhel_repository]
    steps.append(f"run `{' '.join(command)}`")
    return ", then ".join(filter(None, steps))


def _describe_enabling_repository(repository: str) -> str:
    """Return the step that enables one of RHEL's additional repositories, or "" on other distributions."""
    try:
        distribution = platform.freedesktop_os_release()["ID"]
    except OSError:
        return ""
    if repository == "EPEL" and distribution in _DISTRIBUTIONS_WITH_EPEL_PACKAGE:
        return "run `dnf install --assumeyes epel-release`"
    if distribution in ("rhel", "ol", *_DISTRIBUTIONS_WITH_EPEL_PACKAGE):
        return f"enable the {repository} repository"
    return ""


def check_python_build() -> None:
    """Raise InvalidArgument if this Python interpreter lacks system calls that the daemon needs."""
    if missing := [f"{module.__name__}.{name}" for module, name in _PYTHON_FEATURES if not hasattr(module, name)]:
        raise InvalidArgument(
            f"{sys.executable} is a Python build without {', '.join(missing)}: "
            "reinstall Shoal with your distribution's Python 3.11 or newer, as docs/guides/install.md describes"
        )


def check_host_requirements(settings: DaemonSettings) -> None:
    """Raise InvalidArgument if Python is unsuitable, or if an essential requirement or a configured executable is missing."""
    check_python_build()
    for name, executable in _overridden_executables(settings).items():
        if shutil.which(executable) is None:
            flag = "runtime" if name == "crun" else name
            raise InvalidArgument(
                f"{flag} executable {executable!r} not found: install it or choose another with --{flag}"
            )
    missing = [req for req in missing_requirements(settings) if req.essential]
    if missing:
        names = ", ".join(req.name for req in missing)
        raise InvalidArgument(f"missing required dependencies {names}: {describe_installation(missing)}")
