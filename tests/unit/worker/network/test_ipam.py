from ipaddress import ip_address, ip_network

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from common.errors import Forbidden, InvalidArgument, Unavailable, Unsupported
from common.model.network import IPAM, IPAMPool
from worker.network.kernel.rtnl import Address
from worker.network.model import ipam
from worker.network.model.ipam import (
    AddressPool,
    NetworkAddressPools,
    choose_subnet,
    derive_mac,
    find_overlap,
    parse_address_pool,
    resolve_ipam,
)

POOLS = ["172.17.0.0/12:16", "192.168.0.0/16:20", "fd00::/48:64"]


def completed_ipam(
    *configs: IPAMPool, versions: tuple[int, ...] = (4,), used: tuple[str, ...] = (), routed: tuple[str, ...] = ()
) -> IPAM:
    return resolve_ipam(
        IPAM(config=list(configs)),
        versions,
        pools=POOLS,
        used=[ip_network(text) for text in used],
        routed=[ip_network(text) for text in routed],
    )


def subnets(result: IPAM) -> list[str]:
    return [config.subnet for config in result.config]


def test_automatic_subnets_start_at_the_pools_configured_address() -> None:
    assert subnets(completed_ipam()) == ["172.17.0.0/16"]
    assert subnets(completed_ipam(used=("172.17.0.0/16",), routed=("172.18.5.0/24",))) == ["172.19.0.0/16"]
    assert subnets(completed_ipam(used=("172.16.0.0/12",))) == ["192.168.0.0/20"]
    assert subnets(completed_ipam(versions=(4, 6))) == ["172.17.0.0/16", "fd00::/64"]


def test_exhausted_pools_raise_unavailable() -> None:
    with pytest.raises(Unavailable, match="fully subnetted"):
        completed_ipam(used=("172.16.0.0/12", "192.168.0.0/16"))


def test_explicit_subnet_may_overlap_a_host_route() -> None:
    assert subnets(completed_ipam(IPAMPool(subnet="10.0.0.0/24"), routed=("10.0.0.0/8",))) == ["10.0.0.0/24"]


def test_the_gateway_is_the_first_address_that_is_free() -> None:
    assert completed_ipam(IPAMPool(subnet="10.0.0.0/24")).config[0].gateway == "10.0.0.1"
    with_router = IPAMPool(subnet="10.0.0.0/24", auxiliary_addresses={"router": "10.0.0.1"})
    assert completed_ipam(with_router).config[0].gateway == "10.0.0.2"
    assert completed_ipam(IPAMPool(subnet="10.0.0.0/31")).config[0].gateway == "10.0.0.0"


@pytest.mark.parametrize(
    ("config", "error", "text"),
    [
        (IPAMPool(subnet="10.0.0.1/24"), InvalidArgument, "it should be 10.0.0.0/24"),
        (IPAMPool(subnet="nonsense"), InvalidArgument, "expected CIDR notation"),
        (IPAMPool(subnet="10.0.0.0/24", gateway="10.0.1.1"), InvalidArgument, "no matching subnet for gateway"),
        (IPAMPool(subnet="10.0.0.0/24", gateway="x"), InvalidArgument, "not an IP address"),
        (IPAMPool(subnet="10.0.0.0/24", ip_range="10.0.1.0/25"), InvalidArgument, "is not within subnet"),
        (IPAMPool(subnet="10.0.0.0/24", ip_range="fd00::/64"), InvalidArgument, "is not within subnet"),
        (IPAMPool(subnet="10.0.0.0/24", auxiliary_addresses={"a": "10.9.0.1"}), InvalidArgument, "aux-address"),
        (IPAMPool(gateway="10.0.0.1"), InvalidArgument, "require a subnet"),
        (IPAMPool(subnet="fd01::/64"), InvalidArgument, "requires IPv6, which is not enabled"),
        (IPAMPool(subnet="10.0.0.0/32", auxiliary_addresses={"a": "10.0.0.0"}), InvalidArgument, "no free address"),
        (
            IPAMPool(subnet="10.0.0.0/24", gateway="10.0.0.9", auxiliary_addresses={"a": "10.0.0.9"}),
            InvalidArgument,
            "also an aux-address",
        ),
        (IPAMPool(subnet="172.30.0.0/16"), Forbidden, "Pool overlaps"),
    ],
)
def test_invalid_ipam_config_is_rejected(config: IPAMPool, error: type[Exception], text: str) -> None:
    with pytest.raises(error, match=text):
        completed_ipam(config, used=("172.30.1.0/24",))


def test_two_subnets_of_one_network_must_not_overlap() -> None:
    with pytest.raises(Forbidden, match="Pool overlaps"):
        completed_ipam(IPAMPool(subnet="10.0.0.0/16"), IPAMPool(subnet="10.0.1.0/24"))


@pytest.mark.parametrize(
    ("routed", "connected", "expected"),
    [
        (["0.0.0.0/1", "128.0.0.0/1"], [], "172.17.0.0/16"),
        (["0.0.0.0/1", "128.0.0.0/1", "172.17.0.0/16"], [], "172.18.0.0/16"),
        (["172.16.0.0/12", "192.168.0.0/16"], [], "172.17.0.0/16"),
        (["0.0.0.0/1", "128.0.0.0/1"], ["172.16.0.0/12"], "192.168.0.0/20"),
        (["172.16.0.0/12"], [], "192.168.0.0/20"),
    ],
)
def test_subnet_gives_up_the_widest_routes_first(routed: list[str], connected: list[str], expected: str) -> None:
    routes = [*map(ip_network, routed + connected)]
    ipam = resolve_ipam(None, (4,), pools=POOLS, used=(), routed=routes, connected=[*map(ip_network, connected)])
    assert [pool.subnet for pool in ipam.config] == [expected]


def test_subnet_never_overlaps_a_directly_connected_network() -> None:
    connected = [ip_network("172.16.0.0/12"), ip_network("192.168.0.0/16")]
    with pytest.raises(Unavailable, match="fully subnetted"):
        resolve_ipam(None, (4,), pools=POOLS, used=(), routed=connected, connected=connected)


def test_other_drivers_and_options_are_refused() -> None:
    for config in (IPAM(driver="dhcp"), IPAM(options={"a": "b"})):
        with pytest.raises(Unsupported):
            resolve_ipam(config, (4,), pools=POOLS, used=(), routed=())


@pytest.mark.parametrize("text", ["10.0.0.0/8", "10.0.0.0/8:4", "x:24", "10.0.0.0/8:33", "10.0.0.0/8:x"])
def test_invalid_address_pool_is_rejected(text: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid address pool"):
        parse_address_pool(text)


def test_allocation_respects_ip_range_and_auxiliary_addresses() -> None:
    pool = AddressPool(
        IPAMPool(
            subnet="10.0.0.0/24", ip_range="10.0.0.8/30", gateway="10.0.0.1", auxiliary_addresses={"a": "10.0.0.9"}
        )
    )
    allocated = [str(pool.allocate()) for _ in range(4)]
    assert allocated == ["10.0.0.8/24", "10.0.0.10/24", "10.0.0.11/24", "None"]
    assert str(pool.allocate_specific(ip_address("10.0.0.77"))) == "10.0.0.77/24"


def test_allocation_errors_state_their_cause() -> None:
    pools = NetworkAddressPools(completed_ipam(IPAMPool(subnet="10.0.0.0/30")))
    assert str(pools.allocate(4, "net")[0]) == "10.0.0.2/30"
    with pytest.raises(Unavailable, match="no available IPv4 addresses on this network's address pools: net"):
        pools.allocate(4, "net")
    with pytest.raises(Forbidden, match="Address already in use"):
        pools.allocate_specific(ip_address("10.0.0.1"))
    with pytest.raises(InvalidArgument, match="does not belong"):
        pools.allocate_specific(ip_address("10.0.0.9"))


@given(st.integers(24, 32), st.lists(st.tuples(st.booleans(), st.integers(0, 255)), max_size=300))
def test_no_address_is_allocated_twice(length: int, steps: list[tuple[bool, int]]) -> None:
    """Compare the pool with a model: the set of allocated addresses."""
    pool = AddressPool(
        completed_ipam(IPAMPool(subnet=f"10.0.0.0/{length}", gateway="10.0.0.0" if length == 32 else "")).config[0]
    )
    usable = {a for a in pool.subnet if length > 30 or a not in (pool.subnet[0], pool.subnet[-1])} - {pool.gateway}
    allocated: set[Address] = set()
    for allocate, number in steps:
        if allocate:
            address = pool.allocate()
            assert (address is None) == (allocated == usable)
            if address:
                assert address.ip == min(usable - allocated)
                allocated.add(address.ip)
        elif allocated:
            released = sorted(allocated)[number % len(allocated)]
            pool.release(released)
            allocated.discard(released)


@settings(max_examples=40)
@given(st.lists(st.tuples(st.integers(0, 2**32 - 1), st.integers(8, 30)), max_size=8), st.integers(0, 2**32 - 1))
def test_a_chosen_subnet_overlaps_nothing(busy: list[tuple[int, int]], base: int) -> None:
    used = [ip_network((number, length), strict=False) for number, length in busy]
    pool = f"{ip_network((base, 16), strict=False)}:24"
    try:
        subnet = choose_subnet([pool], 4, used)
    except Unavailable:
        return
    assert find_overlap([subnet], used) is None
    assert subnet.subnet_of(parse_address_pool(pool)[0])  # type: ignore[arg-type]


def test_mac_address_is_derived_from_the_ip_address() -> None:
    assert derive_mac(ip_address("172.17.0.2")) == "02:42:ac:11:00:02"
    assert derive_mac(ip_address("fd00::a:b")) == "02:42:00:0a:00:0b"


def test_ipv4_and_ipv6_subnets_never_overlap() -> None:
    assert ipam.find_overlap([ip_network("fd00::/64")], [ip_network("10.0.0.0/8")]) is None
