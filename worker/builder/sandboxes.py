"""Provides network sandboxes for RUN: one per concurrent command, reused within the build."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

from common.errors import InvalidArgument
from common.ids import random_hex_id
from worker.builder.confinement import ISOLATED_NETWORK
from worker.engine.spec.networking import netns_path, sandbox_etc_mounts
from worker.network.assembly.networks import LocalNetworkManager
from worker.network.base import NetworkAttachmentRequest, NetworkSandbox, NetworkSandboxSpec

HOSTNAME = "buildkitsandbox"  # the same as in Docker's builds


class BuildNetworkSandboxPool:
    """The sandboxes of one build. Use it as an async context manager, which closes them on exit."""

    def __init__(self, networks: LocalNetworkManager, extra_hosts: Sequence[str], user_namespace: str = "") -> None:
        self._networks = networks
        self._user_namespace = user_namespace
        self._extra_hosts = tuple(extra_hosts)
        self._idle: dict[str, list[NetworkSandbox]] = {}
        self._sandbox_ids: list[str] = []

    async def __aenter__(self) -> BuildNetworkSandboxPool:
        return self

    async def __aexit__(self, *_: object) -> None:
        await asyncio.shield(self._close())

    async def _close(self) -> None:
        for id in self._sandbox_ids:
            await self._networks.close_sandbox(id)

    @asynccontextmanager
    async def acquire(self, mode: str) -> AsyncIterator[tuple[str | None, list[dict[str, Any]]]]:
        """Yield the namespace path (None for the host's) and the /etc file mounts. Raises NotFound for an unknown network.

        /etc/hostname is not mounted, so that what a build writes there ends up in the image.
        """
        idle = self._idle.setdefault(mode, [])
        sandbox = idle.pop() if idle else await self._create_sandbox("bridge" if mode in ("", "default") else mode)
        yield (
            netns_path(sandbox),
            [mount for mount in sandbox_etc_mounts(sandbox) if mount["destination"] != "/etc/hostname"],
        )
        idle.append(sandbox)

    async def _create_sandbox(self, network: str) -> NetworkSandbox:
        if self._user_namespace and network == "host":
            raise InvalidArgument("cannot share the host's network namespace when user namespaces are enabled")
        id = random_hex_id()
        self._sandbox_ids.append(id)  # registered first, since closing a missing sandbox is harmless
        spec = NetworkSandboxSpec(
            container_id=id,
            name=f"build-{id[:12]}",
            hostname=HOSTNAME,
            attachments=(NetworkAttachmentRequest(network=network),),
            extra_hosts=self._extra_hosts,
            user_namespace=self._user_namespace,
        )
        if network in ("bridge", ISOLATED_NETWORK.name):  # any other network has the settings that its user chose
            spec = await self._networks.build_uplink.adapt_sandbox(spec)
        return await self._networks.open_sandbox(spec)
