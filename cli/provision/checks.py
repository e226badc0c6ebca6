"""Checks whether hosts can become nodes. All functions are pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence

from cli.provision.encryption import WIREGUARD_PORT
from cli.provision.facts import HostFacts, Port
from cli.provision.findings import ERROR, WARNING, Finding
from common.protocol import checkup
from common.version import describe_unsupported_release, is_unsupported_version

_ARCHITECTURES = ("x86_64", "aarch64")  # all dependencies have wheels for these
_MIN_FREE_BYTES = 500_000_000
_MIN_PYTHON_VERSION = (3, 11)
# The first releases whose own Python is new enough.
_MIN_OS_VERSIONS = {"debian": (12,), "ubuntu": (23, 4)}
_RHEL_IDS = ("rhel", "almalinux", "centos", "ol", "rocky")
_MIN_RHEL_VERSION = (9,)
_SUPPORTED_SYSTEMS = "Debian 12, Ubuntu 24.04, RHEL 9 or newer"
_DNF_PYTHON_PACKAGE = "python3.12"  # for RHEL 9, whose python3 is 3.9
PYTHON_ARCHIVE = "ppa:deadsnakes/ppa"  # for Ubuntu 22.04, whose python3 is 3.10
_ARCHIVE_PYTHON_PACKAGE = "python3.12-venv"
_UBUNTU_22_PYTHON_COMMANDS = (
    "apt-get install --yes software-properties-common",
    f"add-apt-repository --yes {PYTHON_ARCHIVE}",
    f"apt-get install --yes {_ARCHIVE_PYTHON_PACKAGE}",
)
# `altinstall` leaves the system's python3 in place.
_BUILD_PYTHON_COMMANDS = (
    "apt-get install --yes build-essential curl libbz2-dev libffi-dev liblzma-dev libsqlite3-dev libssl-dev zlib1g-dev",
    "curl -fL https://www.python.org/ftp/python/3.12.11/Python-3.12.11.tgz | tar -xz",
    "cd Python-3.12.11 && ./configure && make altinstall",
)
_OPTIONAL_PORTS = {
    Port(80, "tcp"): "serve HTTP routes",
    Port(443, "tcp"): "serve HTTPS routes",
    Port(5000, "tcp"): "offer the built-in registry to programs other than Shoal",
}


def check_system(facts: HostFacts, *, can_add_archive: bool = False) -> Iterator[Finding]:
    """Check that Shoal can be installed on the host."""
    if facts.kernel != "Linux":
        yield Finding(facts.name, f"runs {facts.kernel}, but nodes require Linux")
        return
    if facts.architecture not in _ARCHITECTURES:
        yield Finding(facts.name, f"architecture {facts.architecture} is not supported: use x86_64 or aarch64")
    yield from _check_distribution(facts)
    if not facts.has_systemd:
        yield Finding(
            facts.name, "systemd is not running: install Shoal manually, and join with `shoal swarm join` instead"
        )
    elif facts.daemon and not facts.shoald:
        yield Finding(facts.name, "runs a shoald that `shoald setup` did not install: stop it first")
    if facts.free_bytes < _MIN_FREE_BYTES:
        free, needed = facts.free_bytes // 10**6, _MIN_FREE_BYTES // 10**6
        yield Finding(facts.name, f"/opt has {free} MB free, but the installation needs {needed} MB: free some space")
    if can_add_archive and needs_python_archive(facts):
        text = (
            f"{facts.os_name} lacks Python 3.11 or newer, so this adds the third-party archive {PYTHON_ARCHIVE} and "
            f"installs {_ARCHIVE_PYTHON_PACKAGE} next to the system's Python"
        )
        yield Finding(facts.name, text, WARNING)
    else:
        yield from _check_python(facts)


def needs_python_archive(facts: HostFacts) -> bool:
    return facts.os_id == "ubuntu" and facts.os_version == "22.04" and not facts.python and not facts.is_in_cluster


def check_running_release(facts: HostFacts) -> Iterator[Finding]:
    """Refuse a host that `shoald setup` would refuse, because other steps make changes before that runs."""
    is_running = facts.daemon is not None or facts.has_running_containers
    is_unstamped = bool(facts.stored_node_id) and not facts.data_version  # 0.1.0 did not record its version
    if is_running and (is_unstamped or is_unsupported_version(facts.data_version)):
        yield Finding(facts.name, describe_unsupported_release("this running node"))


def _check_distribution(facts: HostFacts) -> Iterator[Finding]:
    if not facts.package_manager:
        yield Finding(facts.name, f"{facts.os_name} has neither apt-get nor dnf: use {_SUPPORTED_SYSTEMS}")
    elif facts.os_id in _RHEL_IDS and _parse_version(facts.os_version) < _MIN_RHEL_VERSION:
        yield Finding(facts.name, f"{facts.os_name} is too old: use {_SUPPORTED_SYSTEMS}")
    elif facts.os_id not in (*_MIN_OS_VERSIONS, *_RHEL_IDS, "fedora"):
        text = f"{facts.os_name} is not a known distribution: the installation fails unless it provides conmon, and crun or runc"
        yield Finding(facts.name, text, WARNING)


def _check_python(facts: HostFacts) -> Iterator[Finding]:
    is_too_old = () < _parse_version(facts.default_python_version) < _MIN_PYTHON_VERSION or _has_outdated_packages(
        facts
    )
    if not facts.python and facts.package_manager == "apt-get" and is_too_old:
        found = f"Python {facts.default_python_version}" if facts.default_python_version else "no suitable Python"
        problem = f"{facts.os_name} has {found}, but Shoal requires 3.11 or newer"
        yield Finding(facts.name, f"{problem}: {_suggest_newer_python(facts)}")


def _suggest_newer_python(facts: HostFacts) -> str:
    if facts.os_id != "ubuntu":
        source = "build Python from source"
        commands = _BUILD_PYTHON_COMMANDS
    elif facts.os_version == "22.04":
        source = "add Python from the third-party deadsnakes archive"
        commands = _UBUNTU_22_PYTHON_COMMANDS
    else:  # 20.04 also lacks conmon
        return "run `do-release-upgrade` on the host until it has Ubuntu 24.04, then repeat this command"
    steps = "; then ".join(f"`{command}`" for command in ("apt-get update", *commands))
    return f"use {_SUPPORTED_SYSTEMS}, or {source}. As root on the host, run {steps}; then repeat this command"


def _has_outdated_packages(facts: HostFacts) -> bool:
    version = _parse_version(facts.os_version)  # Debian testing has none
    return bool(version) and version < _MIN_OS_VERSIONS.get(facts.os_id, ())


def _parse_version(text: str) -> tuple[int, ...]:
    return tuple(int(number) for number in re.findall(r"[0-9]+", text)[:2])


def python_packages(facts: HostFacts) -> list[str]:
    """Return the distribution packages that the host needs before it can create a virtual environment for Shoal."""
    if facts.has_venv:
        return []
    if needs_python_archive(facts):
        return [_ARCHIVE_PYTHON_PACKAGE, "ca-certificates"]
    name = facts.python.rpartition("/")[2]
    if facts.package_manager == "apt-get":
        return [f"{name or 'python3'}-venv", "ca-certificates"]
    return [name or _DNF_PYTHON_PACKAGE]


def check_ports(facts: HostFacts, required: Collection[Port]) -> Iterator[Finding]:
    """Check that no other process uses a port of Shoal. A running shoald may itself use the ports that are not for clusters."""
    for port in required:
        if port == WIREGUARD_PORT:
            continue  # `check_encryption` names the alternatives
        if port in facts.used_ports and not (facts.daemon and port.protocol == "udp"):
            command = f"ss -{port.protocol[0]}lpn sport = {port.number}"
            yield Finding(facts.name, f"port {port} is in use: stop the process that `{command}` shows")
    for port, purpose in _OPTIONAL_PORTS.items():
        if port in facts.used_ports and not facts.shoald:
            yield Finding(facts.name, f"port {port} is in use, so this node cannot {purpose}", WARNING)


def check_duplicates(hosts: Sequence[HostFacts]) -> Iterator[Finding]:
    for index, facts in enumerate(hosts):
        if same := next((other for other in hosts[:index] if other.machine_id == facts.machine_id), None):
            yield Finding(facts.name, f"is the same host as {same.name}: list each host once")
        elif same := next((other for other in hosts[:index] if other.hostname == facts.hostname), None):
            text = f"has the hostname {facts.hostname}, like {same.name}: change it to be able to select nodes by name"
            yield Finding(facts.name, text, WARNING)


def check_clocks(hosts: Sequence[HostFacts], cluster_offset: tuple[float, float] | None = None) -> Iterator[Finding]:
    """Compare each clock with the cluster's, or with the median of the hosts. The client's own clock does not matter."""
    median = sorted(hosts, key=lambda facts: facts.clock_offset)[(len(hosts) - 1) // 2]
    earliest, latest = cluster_offset or median.clock_offset
    reference = "the cluster's" if cluster_offset else f"that of {median.name}"
    for facts in hosts:
        low, high = facts.clock_offset
        for skew in checkup.clock_skew_findings(low - latest, earliest - high, reference):
            yield Finding(facts.name, f"{skew.text}: {skew.next}", ERROR if skew.level == checkup.ERROR else WARNING)
