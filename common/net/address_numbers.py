"""Converts IP addresses to integers, faster than the module `ipaddress` does."""

import socket


def address_to_int(address: str) -> int:
    """Convert an address, with or without a prefix length, to an integer. Return -1 if it is invalid."""
    bare = address.partition("/")[0]
    try:
        return int.from_bytes(socket.inet_pton(socket.AF_INET6 if ":" in bare else socket.AF_INET, bare), "big")
    except OSError:
        return -1
