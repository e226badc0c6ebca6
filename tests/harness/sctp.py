"""Builds the first two packets of an SCTP handshake, for kernels that forward SCTP but offer no SCTP sockets."""

import socket
import struct
from typing import NamedTuple

INIT, INIT_ACK = 1, 2
_POLYNOMIAL = 0x82F63B78  # CRC-32C, reflected
_COOKIE = struct.pack("!HH4s", 7, 8, b"cake")  # State Cookie, mandatory in an INIT ACK


class Packet(NamedTuple):
    source: int
    target: int
    tag: int  # verification tag: 0 in an INIT, otherwise the peer's initiate tag
    chunk: int
    initiate: int  # the tag that the sender expects in replies


def pack(packet: Packet) -> bytes:
    """Encode a packet with one INIT or INIT ACK chunk (RFC 9260) and a valid checksum."""
    parameters = _COOKIE if packet.chunk == INIT_ACK else b""
    chunk = (
        struct.pack("!BBHIIHHI", packet.chunk, 0, 20 + len(parameters), packet.initiate, 65536, 1, 1, 1) + parameters
    )
    head = struct.pack("!HHI", packet.source, packet.target, packet.tag)
    return head + struct.pack("<I", _crc32c(head + bytes(4) + chunk)) + chunk


def unpack(data: bytes) -> Packet:
    """Decode a packet from a raw socket, including its IPv4 header. Raises AssertionError on a bad checksum."""
    data = data[(data[0] & 15) * 4 :]
    source, target, tag, checksum = struct.unpack("!HHI4s", data[:12])
    assert checksum == struct.pack("<I", _crc32c(data[:8] + bytes(4) + data[12:])), "wrong checksum"
    return Packet(source, target, tag, data[12], struct.unpack("!I", data[16:20])[0])


def raw_socket() -> socket.socket:
    return socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_SCTP)


def associate(client: socket.socket, server: socket.socket, address: str, port: int, target: int) -> None:
    """Send an INIT to `address:port`, and check that the server receives it on port `target` and that the reply comes from `address:port`.

    Raises AssertionError or TimeoutError.
    """
    client.settimeout(20)
    server.settimeout(20)
    init = Packet(source=5000, target=port, tag=0, chunk=INIT, initiate=7)
    client.sendto(pack(init), (address, 0))
    data, (peer, _) = server.recvfrom(1500)
    assert unpack(data) == init._replace(target=target)
    init_ack = Packet(source=target, target=5000, tag=7, chunk=INIT_ACK, initiate=9)
    server.sendto(pack(init_ack), (peer, 0))
    data, (reply_address, _) = client.recvfrom(1500)
    assert (reply_address, unpack(data)) == (address, init_ack._replace(source=port))


def _crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ _POLYNOMIAL * (crc & 1)
    return crc ^ 0xFFFFFFFF
