"""Tests how --listen-addr, --advertise-addr and --data-path-addr are resolved on a host."""

from ipaddress import ip_address

import pytest

from common.errors import InvalidArgument
from worker.membership.addresses import (
    ADDRESS_AUTOMATIC,
    ADDRESS_LOCAL,
    NodeAddresses,
    resolve_node_addresses,
    split_host_port,
)

ONE_INTERFACE = {"eth0": [ip_address("192.0.2.7"), ip_address("2001:db8::7")]}
TWO_INTERFACES = {**ONE_INTERFACE, "eth1": [ip_address("198.51.100.7")]}


def test_default_advertises_the_only_address_and_listens_on_all() -> None:
    assert resolve_node_addresses("", "", "", ONE_INTERFACE) == NodeAddresses(
        "0.0.0.0:2377", "192.0.2.7:2377", "", ADDRESS_AUTOMATIC
    )


def test_preferred_address_is_advertised_unless_one_is_specified() -> None:
    assert (
        resolve_node_addresses("0.0.0.0:4000", "", "", TWO_INTERFACES, default_host="198.51.100.7").advertise
        == "198.51.100.7:4000"
    )
    assert (
        resolve_node_addresses("eth0:4000", "", "", TWO_INTERFACES, default_host="198.51.100.7").advertise
        == "192.0.2.7:4000"
    )
    assert (
        resolve_node_addresses("", "192.0.2.7", "", TWO_INTERFACES, default_host="198.51.100.7").advertise
        == "192.0.2.7:2377"
    )
    assert (
        resolve_node_addresses("[::]:4000", "", "", TWO_INTERFACES, default_host="2001:db8::7").advertise
        == "[2001:db8::7]:4000"
    )


@pytest.mark.parametrize(
    ("listen", "advertise", "data_path", "expected"),
    [
        ("0.0.0.0:4000", "", "", NodeAddresses("0.0.0.0:4000", "192.0.2.7:4000", "", ADDRESS_AUTOMATIC)),
        ("", "198.51.100.9", "", NodeAddresses("0.0.0.0:2377", "198.51.100.9:2377", "")),
        ("eth0:4000", "", "", NodeAddresses("192.0.2.7:4000", "192.0.2.7:4000", "", ADDRESS_LOCAL)),
        ("[::]:2377", "[2001:db8::7]:5000", "", NodeAddresses("[::]:2377", "[2001:db8::7]:5000", "", ADDRESS_LOCAL)),
        ("0.0.0.0", "eth0:5000", "eth0", NodeAddresses("0.0.0.0:2377", "192.0.2.7:5000", "192.0.2.7", ADDRESS_LOCAL)),
        ("", "2001:db8::7", "", NodeAddresses("[::]:2377", "[2001:db8::7]:2377", "", ADDRESS_LOCAL)),
        ("", "manager1.example", "", NodeAddresses("0.0.0.0:2377", "manager1.example:2377", "")),
    ],
)
def test_flags_accept_addresses_or_interface_names(
    listen: str, advertise: str, data_path: str, expected: NodeAddresses
) -> None:
    assert resolve_node_addresses(listen, advertise, data_path, ONE_INTERFACE) == expected


@pytest.mark.parametrize(
    ("listen", "advertise", "data_path", "interfaces", "message"),
    [
        (
            "",
            "",
            "",
            TWO_INTERFACES,
            r"192.0.2.7 on eth0 and 198.51.100.7 on eth1\) - specify one with --advertise-addr",
        ),
        ("", "", "", {}, "could not find the system's IP address"),
        ("eth9", "", "", ONE_INTERFACE, "--listen-addr: 'eth9' is not an IP address or a network interface"),
        ("", "a:b", "", ONE_INTERFACE, "invalid address 'a:b'"),
        ("", "a:99999", "", ONE_INTERFACE, "invalid address"),
        ("", "http://a:2377", "", ONE_INTERFACE, "invalid address 'http://a:2377'"),
        ("", "0.0.0.0", "", ONE_INTERFACE, "other nodes cannot reach this node at 0.0.0.0"),
        ("", "", "eth9", ONE_INTERFACE, "--data-path-addr: 'eth9'"),
    ],
)
def test_invalid_or_ambiguous_address_is_rejected(
    listen: str, advertise: str, data_path: str, interfaces: dict[str, list[object]], message: str
) -> None:
    with pytest.raises(InvalidArgument, match=message):
        resolve_node_addresses(listen, advertise, data_path, interfaces)


def test_split_parses_an_optional_port() -> None:
    assert split_host_port("[2001:db8::1]:80") == ("2001:db8::1", 80)
    assert split_host_port("2001:db8::1") == ("2001:db8::1", 2377)
    assert split_host_port("host:1") == ("host", 1)
