"""Provides a fixed Membership for simulated workers: one manager, reached through its UNIX socket."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Sequence
from pathlib import Path

from common.model.node import TLSInfo
from common.protocol.wire import MembershipUpdate as MembershipMessage


class StaticMembership:
    """Implements the Membership protocol of worker/agent/base.py."""

    def __init__(self, node_id: str, socket: Path) -> None:
        self.node_id = node_id
        self._managers = [f"unix://{socket}"]

    def managers(self) -> Sequence[str]:
        return self._managers

    def client_context(self) -> ssl.SSLContext | None:
        return None

    def cluster_key_digests(self) -> list[str]:
        return []

    def tls_info(self) -> TLSInfo | None:
        return None

    def data_path_address(self) -> str:
        return "192.0.2.1"  # makes its containers peers of other nodes

    def apply_update(self, message: MembershipMessage) -> None: ...

    def set_session_refusal(self, reason: str) -> None: ...

    async def wait_for_change(self) -> None:
        await asyncio.get_running_loop().create_future()
