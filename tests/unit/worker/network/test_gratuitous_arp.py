"""Tests the frames that update neighbor caches after a container with a custom MAC address is removed."""

import struct
from ipaddress import ip_address, ip_network

from common.notation.macs import ip_from_mac
from worker.network.overlay.gratuitous_arp import build_mac_announcement

MAC = bytes.fromhex("02420a000005")


def test_gratuitous_arp_has_identical_sender_and_target() -> None:
    """Otherwise the kernel does not treat the reply as gratuitous, and keeps its old entry for a second."""
    frame = build_mac_announcement(ip_address("10.0.0.5"), MAC)
    assert frame[:14] == b"\xff" * 6 + MAC + b"\x08\x06"
    assert frame[22:] == (MAC + bytes([10, 0, 0, 5])) * 2


def test_neighbor_advertisement_has_a_valid_checksum() -> None:
    frame = build_mac_announcement(ip_address("fd00::5"), MAC)
    header, message = frame[14:54], frame[54:]
    assert struct.unpack_from("!H", header, 4)[0] == len(message)
    pseudo = header[8:40] + struct.pack("!II", len(message), 58)
    total = sum(struct.unpack(f"!{(len(pseudo) + len(message)) // 2}H", pseudo + message))
    assert total % 0xFFFF == 0
    assert message[-6:] == MAC


def test_derived_mac_address_maps_back_to_its_ip_address() -> None:
    subnets = [ip_network("fd00::/64"), ip_network("10.0.0.0/24")]
    assert ip_from_mac("02:42:0a:00:00:05", subnets) == ip_address("10.0.0.5")
    assert ip_from_mac("02:42:0a:00:01:05", subnets) is None
    assert ip_from_mac("02:42:00:00:00:05", subnets[:1]) == ip_address("fd00::5")
    assert ip_from_mac("02:00:0a:00:00:05", subnets) is None
