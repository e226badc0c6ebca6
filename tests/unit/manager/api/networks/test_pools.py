import pytest

from common.model import IPAMPool
from common.net.address_numbers import address_to_int
from manager.scheduling.allocator.addresses import AddressPool


@pytest.mark.parametrize(
    ("subnet", "expected"),
    [
        ("fd00:1::/64", "fd00:1::a00:105/64"),
        ("fd00:1::/96", "fd00:1::a00:105/96"),
        ("fd00:1::/112", None),
        ("10.1.0.0/16", None),
    ],
)
def test_ipv6_address_embeds_ipv4_address_if_it_fits(subnet: str, expected: str | None) -> None:
    assert AddressPool(IPAMPool(subnet=subnet)).allocate_ipv6_for_ipv4(address_to_int("10.0.1.5/24")) == expected


def test_paired_address_is_allocated_once_and_within_the_range() -> None:
    pool = AddressPool(IPAMPool(subnet="fd00:1::/64", ip_range="fd00:1::/80"))
    assert pool.allocate_ipv6_for_ipv4(address_to_int("10.0.1.5"))
    assert pool.allocate_ipv6_for_ipv4(address_to_int("10.0.1.5")) is None
    assert (
        AddressPool(IPAMPool(subnet="fd00:1::/64", ip_range="fd00:1::/104")).allocate_ipv6_for_ipv4(
            address_to_int("10.0.1.5")
        )
        is None
    )
