"""Waits for changes to the host's nftables ruleset."""

from __future__ import annotations

import asyncio
import socket

from common.aio.timeouts import wait_event
from worker.network.kernel.netlink import NETFILTER_OPEN_LOCK, NETLINK_NETFILTER
from worker.network.kernel.route_monitor import discard_messages

_SOL_NETLINK = 270
_ADD_MEMBERSHIP = 1
_DROP_MEMBERSHIP = 2
_NFTABLES_GROUP = 7


class RulesetMonitor:
    """Sets `changed` at the first change after `arm`. Create it in a thread, because that can block.

    The kernel builds a message for every changed object while anyone is subscribed, so the subscription ends with the first one.
    """

    def __init__(self, changed: asyncio.Event) -> None:
        self._changed = changed
        with NETFILTER_OPEN_LOCK:
            self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, NETLINK_NETFILTER)
        self._socket.bind((0, 0))
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)  # the minimum, since the content is ignored

    def arm(self) -> None:
        """Call this before reading the ruleset, so that no change is missed."""
        self._changed.clear()
        discard_messages(self._socket)
        self._socket.setsockopt(_SOL_NETLINK, _ADD_MEMBERSHIP, _NFTABLES_GROUP)
        asyncio.get_running_loop().add_reader(self._socket, self._on_change)

    async def wait(self, seconds: float) -> None:
        await wait_event(seconds, self._changed)

    def close(self) -> None:
        asyncio.get_running_loop().remove_reader(self._socket)
        self._socket.close()

    def _on_change(self) -> None:
        asyncio.get_running_loop().remove_reader(self._socket)
        self._socket.setsockopt(_SOL_NETLINK, _DROP_MEMBERSHIP, _NFTABLES_GROUP)
        self._changed.set()
