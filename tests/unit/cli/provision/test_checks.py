"""Tests the checks of a host's system, and the choice of its address."""

import pytest

from cli.provision import addresses, checks
from cli.provision.facts import Port
from cli.provision.findings import WARNING
from tests.unit.cli.provision.fakes import debian_host

UBUNTU_22 = {
    "os_id": "ubuntu",
    "os_version": "22.04",
    "os_name": "Ubuntu 22.04.4 LTS",
    "default_python_version": "3.10.12",
}
RHEL_9 = {"os_id": "rhel", "os_version": "9.4", "package_manager": "dnf", "default_python_version": "3.9.18"}
PUBLIC, PRIVATE = "93.184.216.34", "10.0.0.1"


def system_errors(**changes: object) -> list[str]:
    return [finding.text for finding in checks.check_system(debian_host(**changes))]


@pytest.mark.parametrize(
    ("system", "command"),
    [
        ({}, "apt-get install --yes python3.12-venv"),
        ({"os_version": "20.04"}, "do-release-upgrade"),
        ({"os_id": "debian", "os_version": "11"}, "make altinstall"),
    ],
)
def test_outdated_python_gets_the_commands_for_its_distribution(system: dict[str, str], command: str) -> None:
    [error] = system_errors(**UBUNTU_22 | system, python="")
    assert "has Python 3.10.12, but Shoal requires 3.11 or newer" in error
    assert command in error


def test_ubuntu_22_04_passes_with_a_newer_python() -> None:
    assert system_errors(**UBUNTU_22, python="/usr/bin/python3.12") == []


@pytest.mark.parametrize(
    ("changes", "packages"),
    [
        ({}, ["python3-venv", "ca-certificates"]),
        ({"has_venv": True}, []),
        ({"python": "", "default_python_version": "", "os_version": ""}, ["python3-venv", "ca-certificates"]),
        ({"python": "/usr/bin/python3.12"}, ["python3.12-venv", "ca-certificates"]),
        ({**RHEL_9, "python": ""}, ["python3.12"]),
    ],
)
def test_missing_python_packages_are_installed(changes: dict[str, object], packages: list[str]) -> None:
    assert (system_errors(**changes), checks.python_packages(debian_host(**changes))) == ([], packages)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"kernel": "Darwin", "has_systemd": False}, "nodes require Linux"),
        ({"has_systemd": False}, "systemd is not running"),
        ({"package_manager": ""}, "neither apt-get nor dnf"),
        ({**RHEL_9, "os_version": "8.10"}, "is too old"),
        ({"os_id": "amzn"}, "is not a known distribution"),
        ({"free_bytes": 90_000_000}, "has 90 MB free"),
    ],
)
def test_unsuitable_system_is_reported(changes: dict[str, object], message: str) -> None:
    [error] = system_errors(**changes)
    assert message in error


def test_web_server_on_the_host_is_only_a_warning() -> None:
    [finding] = checks.check_ports(debian_host(used_ports={Port(80, "tcp")}), [Port(7946, "tcp")])
    assert finding.severity == WARNING


def test_clocks_are_compared_with_each_other_and_allow_for_latency() -> None:
    offsets = [(5000.0, 5001.0), (4990.0, 5010.0), (5030.0, 5031.0)]
    [finding] = checks.check_clocks([debian_host(n, clock_offset=offset) for n, offset in enumerate(offsets)])
    assert (finding.host, finding.severity) == ("admin@node2", WARNING)


@pytest.mark.parametrize(
    ("selector", "expected"),
    [
        ("", [PRIVATE, PUBLIC, "192.168.0.1"]),
        ("eth1", ["192.168.0.1"]),
        ("10.0.0.0/8", [PRIVATE]),
        ("198.51.100.7", ["198.51.100.7"]),
    ],
)
def test_candidates_include_the_nat_address_but_no_container_bridge(selector: str, expected: list[str]) -> None:
    interfaces = (("docker0", "172.17.0.1"), ("eth1", "192.168.0.1"), ("eth0", PRIVATE))
    facts = debian_host(interface_addresses=interfaces, server_address=PRIVATE, dialed_addresses=("127.0.0.1", PUBLIC))
    assert addresses.list_candidates(facts, selector) == expected
