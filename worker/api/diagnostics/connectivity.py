"""Checks that this node can open TCP connections to its managers and configured registries."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor

from yarl import URL

from common.net.proxy_env import proxy_for_url
from common.net.registry_address import parse_registry_mirrors
from common.protocol.checkup import WARNING, DoctorFinding
from common.settings import DaemonSettings
from worker.images.distribution.endpoints import registry_host
from worker.membership.addresses import split_host_port

CONNECT_TIMEOUT = 2.0  # seconds
_MAX_CONCURRENT_PROBES = 10
Address = tuple[str, int]


def find_unreachable(addresses: Iterable[Address]) -> dict[Address, str]:
    """Return the error for each address that does not accept a connection."""
    unique = list(dict.fromkeys(addresses))
    with ThreadPoolExecutor(_MAX_CONCURRENT_PROBES) as pool:
        reasons = [*pool.map(_connect_error, unique)]
    return {address: reason for address, reason in zip(unique, reasons, strict=True) if reason}


def _connect_error(address: Address) -> str:
    try:
        socket.create_connection(address, CONNECT_TIMEOUT).close()
    except (OSError, UnicodeError) as error:
        return getattr(error, "strerror", "") or str(error)
    return ""


def check_managers(addresses: Iterable[str]) -> Iterator[DoctorFinding]:
    for (host, port), reason in find_unreachable(map(split_host_port, addresses)).items():
        text = f"cannot connect to manager {host} on port {port}: {reason}"
        step = f"if that manager is running, check the firewall: all nodes must be able to reach the managers on port {port}/TCP"
        yield DoctorFinding(level=WARNING, topic="ports", text=text, next=step)


def check_registries(settings: DaemonSettings) -> Iterator[DoctorFinding]:
    """Check the registry mirrors and caches, except those reached through a proxy."""
    try:
        urls = [url for url in _registry_urls(settings) if url.host and proxy_for_url(url) is None]
    except ValueError as error:
        yield DoctorFinding(level=WARNING, topic="registry", text=str(error), next="correct it and restart shoald")
        return
    for (host, port), reason in find_unreachable((url.host or "", url.port or 443) for url in urls).items():
        text = f"cannot connect to configured registry {host} on port {port}: {reason}"
        step = "check `--registry-mirrors` and `--registry-caches`, or set HTTPS_PROXY if a proxy is required"
        yield DoctorFinding(level=WARNING, topic="registry", text=text, next=step)


def _registry_urls(settings: DaemonSettings) -> Iterator[URL]:
    for _, mirror in parse_registry_mirrors(settings.registry_mirrors):
        yield URL(mirror)
    for text in settings.registry_caches:
        name, _, url = text.partition("=")
        yield URL(url or f"https://{registry_host(name)}")
