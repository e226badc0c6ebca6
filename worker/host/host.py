"""Collects information about the host for GET /info and GET /version."""

from __future__ import annotations

import os
import platform
import subprocess
from functools import cache
from pathlib import Path
from typing import Any

import msgspec

from common.errors import Unavailable
from common.masking import mask_credentials
from common.net.registry_address import local_registry_domain, parse_registry_mirrors
from common.settings import DaemonSettings
from common.specs.node_resources import parse_node_resources
from common.text.image_reference import DEFAULT_DOMAIN
from worker.host.cdi import discover_cdi_devices
from worker.runtime import apparmor, selinux
from worker.runtime.cgroups import CgroupHierarchies, cgroup_hierarchies, read_cgroup_file
from worker.runtime.init import find_init_binary
from worker.runtime.logdrivers.registry import LOG_DRIVERS
from worker.runtime.oci import available_runtimes

LIMIT_DESCRIPTIONS = {"MemoryLimit": "memory limit", "SwapLimit": "swap limit", "CpuCfsQuota": "cpu cfs quota"}
LIMIT_DESCRIPTIONS |= {"CPUShares": "cpu shares", "CPUSet": "cpuset", "PidsLimit": "pids limit"}
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm"}


def architecture() -> str:
    """Return the host's architecture as OCI names it, such as amd64 or arm64."""
    machine = platform.machine()
    return _ARCHITECTURES.get(machine, machine)


def memory_bytes() -> int:
    return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")


def read_meminfo() -> dict[str, int]:
    """Return the sizes in /proc/meminfo in bytes, by names such as MemAvailable."""
    lines = (line.split() for line in Path("/proc/meminfo").read_text().splitlines() if line.endswith("kB"))
    return {name.rstrip(":"): int(kilobytes) << 10 for name, kilobytes, _ in lines}


def hostname() -> str:
    return platform.node()


@cache
def operating_system() -> str:
    for line in _read_lines("/etc/os-release"):
        key, _, text = line.partition("=")
        if key == "PRETTY_NAME":
            return text.strip().strip('"')
    return "Linux"


def tool_versions(settings: DaemonSettings) -> dict[str, str]:
    """Return the versions of the OCI runtime and conmon, by executable name."""
    return {Path(binary).name: _try_get_version(binary) for binary in (settings.runtime, settings.conmon)}


def _try_get_version(binary: str) -> str:
    """Return the executable's version, or "unknown" if it fails or times out. Failures are not cached."""
    try:
        return _query_version(binary)
    except (OSError, subprocess.TimeoutExpired):
        return "unknown"


@cache
def _query_version(binary: str) -> str:
    result = subprocess.run([binary, "--version"], capture_output=True, text=True, timeout=5, check=False)
    first = (result.stdout or result.stderr).splitlines()[:1]
    return first[0].split()[-1] if first and first[0].split() else "unknown"


def host_info(settings: DaemonSettings, node_id: str) -> dict[str, Any]:
    """Return the fields of GET /info that depend only on the host and the settings. This runs subprocesses, so call it in a thread."""
    limits = supported_cgroup_limits(cgroup_hierarchies())
    cdi = discover_cdi_devices(settings.cdi_spec_dirs)
    is_forwarding = Path("/proc/sys/net/ipv4/ip_forward").read_text().strip() != "0"
    tools = [f"{name} {version}" for name, version in tool_versions(settings).items()]
    return {
        "ID": node_id,
        "Driver": "overlay2",
        "DriverStatus": [["Backing Filesystem", filesystem_type(settings.root)]],
        "Plugins": {
            "Volume": ["local"],
            "Network": ["bridge", "host", "none", "overlay"],
            "Authorization": None,
            "Log": ["json-file", "local", "none", *LOG_DRIVERS],
        },
        **limits,
        "IPv4Forwarding": is_forwarding,
        "Debug": settings.log_level == "debug",
        "OomKillDisable": cgroup_hierarchies().version == 1,
        "NFd": len(os.listdir("/proc/self/fd")),
        "NGoroutines": 1,
        "LoggingDriver": settings.log_driver,
        "CgroupDriver": "cgroupfs",
        "CgroupVersion": str(cgroup_hierarchies().version),
        "KernelVersion": platform.release(),
        "OperatingSystem": operating_system(),
        "OSVersion": "",
        "OSType": "linux",
        "Architecture": platform.machine(),
        "IndexServerAddress": "https://index.docker.io/v1/",
        "RegistryConfig": _registry_config(settings),
        "NCPU": os.cpu_count() or 1,
        "MemTotal": memory_bytes(),
        "GenericResources": msgspec.to_builtins(parse_node_resources(settings.node_generic_resources)) or None,
        "DockerRootDir": str(settings.root),
        "HttpProxy": "",
        "HttpsProxy": "",
        "NoProxy": "",
        "Name": hostname(),
        "Labels": settings.labels,
        "ExperimentalBuild": settings.experimental,
        "Runtimes": {name: {"path": path} for name, path in available_runtimes(settings).items()},
        "DefaultRuntime": _runtime_name(settings),
        "LiveRestoreEnabled": True,
        "Isolation": "",
        "InitBinary": _init_binary_name(),
        "ContainerdCommit": {"ID": tools[1]},
        "RuncCommit": {"ID": tools[0]},
        "InitCommit": {"ID": _init_binary_name()},
        "SecurityOptions": _security_options(settings),
        "CDISpecDirs": settings.cdi_spec_dirs,
        "DiscoveredDevices": [{"Source": "cdi", "ID": name} for name in cdi.devices],
        "FirewallBackend": {"Driver": "nftables"},
        "DefaultAddressPools": _address_pools(settings),
        "Warnings": [
            *(f"WARNING: No {feature} support" for key, feature in LIMIT_DESCRIPTIONS.items() if not limits[key]),
            *(() if is_forwarding else ("WARNING: IPv4 forwarding is disabled",)),
            *(f"CDI: {note}" for note in cdi.warnings),
        ],
    }


def supported_cgroup_limits(cgroups: CgroupHierarchies) -> dict[str, bool]:
    """Return which resource limits the host's cgroups support, keyed as in GET /info."""
    if cgroups.version == 2:
        controllers = set(read_cgroup_file(cgroups.v2 / "cgroup.controllers").split()) if cgroups.v2 else set()
        swap = "memory" in controllers
    else:
        controllers = set(cgroups.v1)
        swap = "memory" in controllers and (cgroups.v1["memory"] / "memory.memsw.limit_in_bytes").exists()
    cpu = "cpu" in controllers
    return {
        "MemoryLimit": "memory" in controllers,
        "SwapLimit": swap,
        "KernelMemoryTCP": False,
        "CpuCfsPeriod": cpu,
        "CpuCfsQuota": cpu,
        "CPUShares": cpu,
        "CPUSet": "cpuset" in controllers,
        "PidsLimit": "pids" in controllers,
    }


def _init_binary_name() -> str:
    try:
        return find_init_binary().name
    except Unavailable:
        return ""


def _runtime_name(settings: DaemonSettings) -> str:
    return Path(settings.runtime).name


def _security_options(settings: DaemonSettings) -> list[str]:
    options = ["name=seccomp,profile=builtin"]
    if apparmor.is_apparmor_supported():
        options.insert(0, "name=apparmor")
    if selinux.is_selinux_enabled(settings):
        options.append("name=selinux")
    return [*options, *(["name=userns"] if settings.userns_remap else []), "name=cgroupns"]


def _registry_config(settings: DaemonSettings) -> dict[str, Any]:
    networks = [text for text in settings.insecure_registries if "/" in text]
    mirrors: dict[str, list[str]] = {DEFAULT_DOMAIN: []}
    for name, url in parse_registry_mirrors(settings.registry_mirrors):
        mirrors.setdefault(name, []).append(f"{mask_credentials(url)}/")
    indexes = {
        name: {
            "Name": name,
            "Mirrors": mirrors.get(name, []),
            "Secure": name not in settings.insecure_registries,
            "Official": name == DEFAULT_DOMAIN,
        }
        for name in [*mirrors, *settings.insecure_registries]
        if name not in networks
    }
    return {
        "InsecureRegistryCIDRs": [*networks, "::1/128", "127.0.0.0/8"],
        "IndexConfigs": indexes,
        "Mirrors": mirrors[DEFAULT_DOMAIN] or None,
        "Own": local_registry_domain(settings.registry),  # the cluster's registry; Docker clients ignore this key
        "AcceptsPushSource": True,  # 0.5.0 and earlier ignore a push's `source`, and would publish their own tag
    }


def _address_pools(settings: DaemonSettings) -> list[dict[str, Any]]:
    pools = (text.rpartition(":") for text in (*settings.address_pools, *settings.ipv6_pools))
    return [{"Base": base, "Size": int(size)} for base, _, size in pools]


def filesystem_type(path: Path) -> str:
    fs_type, length = "unknown", -1
    ancestors = {*map(str, (path, *path.parents))}
    for line in _read_lines("/proc/self/mountinfo"):
        fields = line.split()
        point, kind = fields[4], fields[fields.index("-") + 1]
        if point in ancestors and len(point) >= length:  # a later mount hides an earlier one
            fs_type, length = kind, len(point)
    return fs_type


def _read_lines(path: str) -> list[str]:
    try:
        return Path(path).read_text().splitlines()
    except OSError:
        return []
