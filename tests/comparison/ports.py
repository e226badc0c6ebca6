"""Recognizes the failure of a command that publishes a port which is in use."""

import re

from tests.comparison.targets import Observation, Result

_CLASH_PATTERNS = (
    r":(\d+) failed: port is already allocated",
    r"port '?(\d+)\S* is (?:already )?in use",
    r"needs port (\d+)/",
)


def find_rejected_ports(result: Result) -> set[int]:
    if result.code == 0:
        return set()
    return {int(port) for pattern in _CLASH_PATTERNS for port in re.findall(pattern, result.output)}


def find_port_holders(observation: Observation, result: Result) -> set[str]:
    """Return the services that had the ports for which the command failed."""
    rejected = find_rejected_ports(result)
    return {service for service, ports in observation.ports.items() if not rejected.isdisjoint(ports)}
