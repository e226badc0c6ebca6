"""Decides whether a new cluster encrypts its overlay networks, and tests that a node which has joined such a cluster can use them."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Mapping
from contextlib import suppress
from ipaddress import ip_address
from typing import Any

import msgspec

from common.errors import Conflict, ShoalError, Unavailable
from common.identity.client import RequestTimeout
from common.protocol.checkup import CLUSTER_CHECKUP_PATH, ERROR, CheckupRequest, ClusterCheckup
from common.settings import DaemonSettings
from worker.membership.addresses import NodeAddresses, split_host_port
from worker.membership.manager_api import LocalManagerClient
from worker.network.wireguard.device import find_wireguard_error

ENCRYPTION_FIELD = "DataPathEncryption"  # of the request to /swarm/init
LINK_TEST_TIMEOUT = 40.0  # seconds; a link that delivers nothing is tried for about 25
_RETRY_DELAY = 0.5  # seconds
_MAX_ATTEMPTS = 10


def find_encryption_error(settings: DaemonSettings) -> str:
    """Return why this node cannot encrypt overlay traffic, with the fix, or "". This blocks."""
    return find_wireguard_error(settings.wireguard_interface, settings.wireguard_port)


def should_turn_encryption_on(settings: DaemonSettings, addrs: NodeAddresses, options: Mapping[str, Any]) -> bool:
    """Return whether the data path has a public address, and the request does not decline. This blocks.

    Raises Conflict if so and the node cannot encrypt.
    """
    host = addrs.data_path or split_host_port(addrs.advertise)[0]
    if settings.dev or options.get(ENCRYPTION_FIELD) not in (None, True) or not _is_public(host):
        return False

    if error := find_encryption_error(settings):
        raise Conflict(
            f"a cluster with the public address {host} encrypts its overlay traffic, but {error}. To go without "
            "encryption, pass --data-path-encryption=off to `shoal swarm init`, `cluster create` or `cluster take-over`"
        )
    return True


def _is_public(host: str) -> bool:
    """Raises Unavailable if a hostname does not resolve."""
    try:
        resolved = socket.getaddrinfo(host, None)
    except OSError as error:
        raise Unavailable(f"cannot resolve {host}: {error.strerror}") from None
    return any(ip_address(address[0]).is_global for *_, address in resolved)


async def check_encrypted_links(manager: LocalManagerClient, node_id: str) -> None:
    """Raise Unavailable if test packets between this node and the others are lost, as when a provider's firewall blocks WireGuard.

    A test that cannot run does not fail the join.
    """
    report = ClusterCheckup()
    with suppress(ShoalError, TimeoutError):
        async with asyncio.timeout(LINK_TEST_TIMEOUT):
            report = await _test_links(manager, node_id)

    failures = [f"{each.node}: {each.text}: {each.next}" for each in report.findings if each.level == ERROR]
    if failures:
        advice = (
            "Correct that, and check with `shoal doctor`; there is no need to join again. To go without encryption, run "
            "`shoal swarm update --data-path-encryption=off` on a manager"
        )
        raise Unavailable(
            "\n".join(["this node joined, but the test of its encrypted networks failed:", *failures, advice])
        )


async def _test_links(manager: LocalManagerClient, node_id: str) -> ClusterCheckup:
    """Repeat the test until it covers a node, because this one may not be ready yet."""
    request = CheckupRequest(data_path_nodes=[node_id])
    for _ in range(_MAX_ATTEMPTS):
        response = await manager.call_any("POST", CLUSTER_CHECKUP_PATH, request, RequestTimeout(LINK_TEST_TIMEOUT))
        report = msgspec.json.decode(response, type=ClusterCheckup)
        if report.nodes:
            return report
        await asyncio.sleep(_RETRY_DELAY)
    return ClusterCheckup()
