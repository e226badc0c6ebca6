"""Finds out whether this manager's advertised address has left its interface."""

from __future__ import annotations

from collections.abc import Callable

from common.identity import NodeIdentity
from common.net.local_addresses import is_assigned_address
from common.text.addresses import split_address


class AdvertisedAddress:
    """Watches the address in `identity`. `is_assigned` returns whether an IP address is on an interface."""

    def __init__(self, identity: NodeIdentity, is_assigned: Callable[[str], bool] = is_assigned_address) -> None:
        self._host = split_address(identity.advertise).host
        self._is_assigned = is_assigned
        self._belongs_to_host = identity.has_local_address

    def is_missing(self) -> bool:
        """Return whether the address belongs on an interface, and is on none. Behind NAT, it never belongs on one."""
        if self._is_assigned(self._host):
            self._belongs_to_host = True  # it may have been assigned only after the node joined
            return False
        return self._belongs_to_host
