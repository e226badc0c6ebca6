"""Parses the MTU option of local and cluster networks."""

from __future__ import annotations

from collections.abc import Mapping

from common.errors import InvalidArgument

MTU_OPTION = "com.docker.network.driver.mtu"
MTU_OPTION_ALIAS = "mtu"
MAX_MTU = 65535
MIN_IPV6_MTU = 1280  # the kernel disables IPv6 on an interface with a smaller MTU


def configured_mtu(options: Mapping[str, str]) -> int | None:
    """Return the configured MTU, or None if there is none. Raises InvalidArgument."""
    name = MTU_OPTION if options.get(MTU_OPTION) else MTU_OPTION_ALIAS
    text = options.get(name, "")
    if not text:
        return None
    if not text.isascii() or not text.isdigit() or not 68 <= int(text) <= MAX_MTU:
        raise InvalidArgument(
            f"invalid value {text!r} for network option {name!r}: must be an integer from 68 to {MAX_MTU}"
        )
    return int(text)
