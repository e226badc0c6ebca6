"""Tests detection of a changed host address and of a cloned node."""

import asyncio
from collections.abc import Sequence
from ipaddress import ip_address

import pytest

from common.identity import NodeIdentity
from worker.membership.address_check import AddressCheckResult, check_advertised_address
from worker.membership.addresses import ADDRESS_AUTOMATIC, ADDRESS_EXTERNAL, ADDRESS_LOCAL, Interfaces

OLD = {"eth0": [ip_address("192.0.2.7")]}
NEW = {"eth0": [ip_address("192.0.2.8")]}
IPV6_ONLY = {"eth0": [ip_address("2001:db8::7")]}
TWO_INTERFACES = {**NEW, "eth1": [ip_address("198.51.100.7")]}


def _identity(kind: str, role: str = "manager", advertise: str = "192.0.2.7:4000") -> NodeIdentity:
    managers = ["192.0.2.1:2377", advertise]
    return NodeIdentity(node_id="n1", role=role, advertise=advertise, address_kind=kind, managers=managers)


def _check_address(
    identity: NodeIdentity, interfaces: Interfaces, holder: str = "", source: str = ""
) -> AddressCheckResult:
    async def node_at_address(_: str) -> str:
        return holder

    async def source_address(_: Sequence[str]) -> str:
        return source

    return asyncio.run(check_advertised_address(identity, interfaces, node_at_address, source_address))


@pytest.mark.parametrize("kind", [ADDRESS_AUTOMATIC, ADDRESS_LOCAL, ADDRESS_EXTERNAL])
def test_address_is_kept_while_the_host_has_it(kind: str) -> None:
    assert _check_address(_identity(kind), OLD, "n1") == AddressCheckResult(_identity(kind))


@pytest.mark.parametrize("advertise", ["manager1.example:2377", "127.0.0.1:2377"])
def test_hostname_and_loopback_addresses_are_always_kept(advertise: str) -> None:
    assert _check_address(_identity(ADDRESS_LOCAL, advertise=advertise), NEW) == AddressCheckResult(
        _identity(ADDRESS_LOCAL, advertise=advertise)
    )


def test_automatically_chosen_address_follows_the_host() -> None:
    result = _check_address(_identity(ADDRESS_AUTOMATIC), NEW)
    assert (result.identity.advertise, result.identity.managers) == (
        "192.0.2.8:4000",
        ["192.0.2.1:2377", "192.0.2.8:4000"],
    )
    assert (result.error, result.is_clone) == ("", False)


def test_external_address_is_kept_although_no_interface_has_it() -> None:
    assert _check_address(_identity(ADDRESS_EXTERNAL), NEW) == AddressCheckResult(_identity(ADDRESS_EXTERNAL))


@pytest.mark.parametrize(
    ("kind", "interfaces", "reason"),
    [
        (ADDRESS_LOCAL, NEW, "set with --advertise-addr"),
        (ADDRESS_AUTOMATIC, TWO_INTERFACES, "198.51.100.7 on eth1"),
        (ADDRESS_AUTOMATIC, {}, "could not find"),
        (ADDRESS_AUTOMATIC, IPV6_ONLY, "could not find"),
    ],
)
def test_manager_that_cannot_choose_an_address_reports_the_remedy(
    kind: str, interfaces: Interfaces, reason: str
) -> None:
    result = _check_address(_identity(kind), interfaces)
    assert result.identity == _identity(kind)
    assert "advertised address 192.0.2.7 is no longer assigned" in result.error
    assert reason in result.error
    assert "leave the swarm and rejoin" in result.error


@pytest.mark.parametrize("kind", [ADDRESS_AUTOMATIC, ADDRESS_LOCAL])
def test_worker_advertises_its_source_address_toward_the_managers(kind: str) -> None:
    assert (
        _check_address(_identity(kind, "worker"), TWO_INTERFACES, source="192.0.2.8").identity.advertise
        == "192.0.2.8:4000"
    )
    assert _check_address(_identity(kind, "worker"), IPV6_ONLY) == AddressCheckResult(_identity(kind, "worker"))


@pytest.mark.parametrize("kind", [ADDRESS_AUTOMATIC, ADDRESS_LOCAL, ADDRESS_EXTERNAL])
def test_cloned_manager_is_detected_and_keeps_the_old_address(kind: str) -> None:
    result = _check_address(_identity(kind), NEW, "n1")
    assert (result.is_clone, result.identity) == (True, _identity(kind))
    assert "this host is a clone of node n1" in result.error
    assert not _check_address(_identity(kind), NEW, "n2").is_clone
