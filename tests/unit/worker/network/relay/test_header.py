"""Checks PROXY protocol headers byte for byte against the specification."""

from worker.network.relay.listeners import build_proxy_protocol_header

SIGNATURE = bytes.fromhex("0d0a0d0a000d0a515549540a")


def test_version_1() -> None:
    ipv4_header = build_proxy_protocol_header("v1", ("192.168.0.1", 56324), ("192.168.0.11", 443))
    assert ipv4_header == b"PROXY TCP4 192.168.0.1 192.168.0.11 56324 443\r\n"
    assert (
        build_proxy_protocol_header("v1", ("2001:db8::1", 56324), ("fd00::2", 443))
        == b"PROXY TCP6 2001:db8::1 fd00::2 56324 443\r\n"
    )


def test_version_2() -> None:
    ipv4_header = build_proxy_protocol_header("v2", ("192.168.0.1", 0x1234), ("192.168.0.11", 443))
    assert ipv4_header == SIGNATURE + bytes.fromhex("21 11 000c c0a80001 c0a8000b 1234 01bb")
    ipv6_header = build_proxy_protocol_header("v2", ("2001:db8::1", 0x1234), ("fd00::2", 443))
    addresses = "20010db8000000000000000000000001 fd000000000000000000000000000002"
    assert ipv6_header == SIGNATURE + bytes.fromhex("21 21 0024" + addresses + "1234 01bb")
