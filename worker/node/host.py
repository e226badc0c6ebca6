"""What this machine is: the facts behind GET /info and /version."""

from __future__ import annotations

import os
import platform
import subprocess
from functools import cache
from pathlib import Path
from typing import Any

from common.errors import Unavailable
from common.masking import mask_credentials
from common.reference import DEFAULT_DOMAIN
from common.registry_address import listen_addresses, parse_mirrors
from common.settings import Settings
from worker.logdrivers.registry import LOG_DRIVERS
from worker.node.cdi import discover_cdi_devices
from worker.runtime import apparmor, selinux
from worker.runtime.cgroups import CgroupHierarchies, cgroup_hierarchies, read_cgroup_file
from worker.runtime.init import find_init_binary
from worker.runtime.oci import available_runtimes

LIMIT_DESCRIPTIONS = {"MemoryLimit": "memory limit", "SwapLimit": "swap limit", "CpuCfsQuota": "cpu cfs quota"}
LIMIT_DESCRIPTIONS |= {"CPUShares": "cpu shares", "CPUSet": "cpuset", "PidsLimit": "pids limit"}
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm"}


def architecture() -> str:
    """The machine's architecture in OCI's words: amd64, arm64, …"""
    machine = platform.machine()
    return _ARCHITECTURES.get(machine, machine)


def memory_bytes() -> int:
    return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")


def hostname() -> str:
    return platform.node()


@cache
def operating_system() -> str:
    """PRETTY_NAME of os-release, "Linux" where there is none."""
    for line in _read_lines("/etc/os-release"):
        key, _, text = line.partition("=")
        if key == "PRETTY_NAME":
            return text.strip().strip('"')
    return "Linux"


def tool_versions(settings: Settings) -> dict[str, str]:
    """The first line of `--version` of the programs that the engine stands on."""
    return {Path(program).name: _try_get_version(program) for program in (settings.runtime, settings.conmon)}


def _try_get_version(program: str) -> str:
    """ "unknown" where it does not say so soon, as on a machine with too much work. The next question may find it out."""
    try:
        return _query_version(program)
    except (OSError, subprocess.TimeoutExpired):
        return "unknown"


@cache
def _query_version(program: str) -> str:
    done = subprocess.run([program, "--version"], capture_output=True, text=True, timeout=5, check=False)
    first = (done.stdout or done.stderr).splitlines()[:1]
    return first[0].split()[-1] if first and first[0].split() else "unknown"


def host_info(settings: Settings, node_id: str) -> dict[str, Any]:
    """The part of GET /info that only the machine and the settings decide. Runs programs: not for the event loop."""
    limits = supported_limits(cgroup_hierarchies())
    cdi = discover_cdi_devices(settings.cdi_spec_dirs)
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
        "IPv4Forwarding": True,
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
        "GenericResources": None,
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
            *(f"WARNING: No {what} support" for fact, what in LIMIT_DESCRIPTIONS.items() if not limits[fact]),
            *(f"CDI: {note}" for note in cdi.notes),
        ],
    }


def supported_limits(where: CgroupHierarchies) -> dict[str, bool]:
    """Which limits the machine's control groups can keep, in the words of GET /info."""
    if where.version == 2:
        controllers = set(read_cgroup_file(where.v2 / "cgroup.controllers").split()) if where.v2 else set()
        swap = "memory" in controllers
    else:
        controllers = set(where.v1)
        swap = "memory" in controllers and (where.v1["memory"] / "memory.memsw.limit_in_bytes").exists()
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
    """The program behind `--init`, empty where none is installed."""
    try:
        return find_init_binary().name
    except Unavailable:
        return ""


def _runtime_name(settings: Settings) -> str:
    return Path(settings.runtime).name


def _security_options(settings: Settings) -> list[str]:
    options = ["name=seccomp,profile=builtin"]
    if apparmor.is_supported():
        options.insert(0, "name=apparmor")
    if selinux.is_enabled(settings):
        options.append("name=selinux")
    return [*options, *(["name=userns"] if settings.userns_remap else []), "name=cgroupns"]


def _registry_config(settings: Settings) -> dict[str, Any]:
    networks = [text for text in settings.insecure_registries if "/" in text]
    found: dict[str, list[str]] = {DEFAULT_DOMAIN: []}
    for name, url in parse_mirrors(settings.registry_mirrors):
        found.setdefault(name, []).append(f"{mask_credentials(url)}/")
    indexes = {
        name: {
            "Name": name,
            "Mirrors": found.get(name, []),
            "Secure": name not in settings.insecure_registries,
            "Official": name == DEFAULT_DOMAIN,
        }
        for name in [*found, *settings.insecure_registries]
        if name not in networks
    }
    own = next(
        (f"localhost:{address.port}" for address in listen_addresses(settings.registry) if address.is_loopback), ""
    )
    return {
        "InsecureRegistryCIDRs": [*networks, "::1/128", "127.0.0.0/8"],
        "IndexConfigs": indexes,
        "Mirrors": found[DEFAULT_DOMAIN] or None,
        "Own": own,  # the cluster's own registry: Docker's clients do not look for it
        "Asks": True,  # what a stack's images mean, as nodes of the last release do not
    }


def _address_pools(settings: Settings) -> list[dict[str, Any]]:
    """What the subnets of new networks are cut from."""
    pools = (text.rpartition(":") for text in (*settings.address_pools, *settings.ipv6_pools))
    return [{"Base": base, "Size": int(size)} for base, _, size in pools]


def filesystem_type(path: Path) -> str:
    """The type of the file system that holds `path`: the longest mount point above it."""
    found, length = "unknown", -1
    for line in _read_lines("/proc/self/mountinfo"):
        fields = line.split()
        point, kind = fields[4], fields[fields.index("-") + 1]
        if path.is_relative_to(point) and len(point) > length:
            found, length = kind, len(point)
    return found


def _read_lines(path: str) -> list[str]:
    try:
        return Path(path).read_text().splitlines()
    except OSError:
        return []
