"""Records for which IP versions Shoal has turned forwarding on, and then keeps a development node from routing for its uplinks.

The record is in the state directory, and counts only for the boot that wrote it. It is written, and the filter applied, before the
sysctl changes. The filter is part of the host's table, so it outlives the daemon.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec
import structlog

from common.fs.durable import write_file_atomically
from common.settings import DaemonSettings
from worker.network.firewall.firewall import Firewall
from worker.network.firewall.uplinks import Uplink, UplinkFilter, read_uplinks
from worker.network.kernel import links, nft
from worker.network.kernel.namespaces import NetnsThreadPool

_BOOT_ID_FILE = Path("/proc/sys/kernel/random/boot_id")
_SYSCTL_FILES = ("etc/sysctl.conf", "etc/sysctl.d/*.conf", "run/sysctl.d/*.conf", "usr/lib/sysctl.d/*.conf")
_SYSCTL_PATTERNS = {4: "net.ipv4.(ip_forward|conf.all.forwarding)", 6: "net.ipv6.conf.all.forwarding"}

log = structlog.get_logger()


class _ForwardingRecord(msgspec.Struct):
    boot_id: str
    versions: list[int]


class HostForwarding:
    """Call `load` before the host's table is rebuilt, and `claim` before forwarding is turned on."""

    def __init__(self, settings: DaemonSettings, firewall: Firewall, threads: NetnsThreadPool) -> None:
        self._settings = settings
        self._firewall = firewall
        self._threads = threads
        self._lock = asyncio.Lock()
        self._uplinks: frozenset[Uplink] = frozenset()
        self.versions: frozenset[int] = frozenset()  # that Shoal has turned on

    @property
    def filters_uplinks(self) -> bool:
        return self._settings.dev

    async def load(self) -> None:
        self.versions = await self._threads.run(partial(read_claimed_versions, self._settings))
        await self._save()
        self._firewall.uplink_filter = await self._build_filter()

    async def claim(self, *, ipv6: bool = False) -> None:
        """Take responsibility for the forwarding that is still off: that of IPv4, and with `ipv6`, of both versions."""
        needed = {4, 6} if ipv6 else {4}
        async with self._lock:
            if added := needed - self.versions - links.list_forwarded_versions():
                self.versions |= added
                await self._save()
                await self._apply_filter()

    async def follow_uplinks(self) -> None:
        async with self._lock:
            await self._apply_filter()

    async def _apply_filter(self) -> None:
        desired = await self._build_filter()
        try:
            self._firewall.filter_uplinks(desired)
        except nft.NftError as error:  # another firewall has flushed the table, whose repair includes the filter
            log.warning("failed to update the filter for the uplinks", error=error.message)

    async def _build_filter(self) -> UplinkFilter:
        if not (self.filters_uplinks and self.versions):
            return UplinkFilter()
        self._uplinks = await self._threads.run(partial(read_uplinks, self._uplinks))
        return UplinkFilter(self.versions, self._uplinks)

    async def _save(self) -> None:
        record = msgspec.json.encode(_ForwardingRecord(_BOOT_ID_FILE.read_text(), sorted(self.versions)))
        try:
            await asyncio.to_thread(write_file_atomically, _record_file(self._settings), record, durable=False)
        except OSError as error:  # a full disk must not cut the containers off
            log.warning("failed to record that forwarding is turned on", error=str(error))


def _record_file(settings: DaemonSettings) -> Path:
    return settings.state / "network" / "forwarding.json"


def read_claimed_versions(settings: DaemonSettings) -> frozenset[int]:
    """Return the IP versions whose forwarding this daemon has turned on since the host booted. This blocks.

    Versions before 0.8.0 kept no record. If one has run since the boot, it is responsible unless the host's sysctl files are.
    """
    with suppress(FileNotFoundError, msgspec.DecodeError):
        record = msgspec.json.decode(_record_file(settings).read_bytes(), type=_ForwardingRecord)
        if record.boot_id == _BOOT_ID_FILE.read_text():
            return frozenset(record.versions)

    if settings.nft_table not in nft.apply_nft_script("list tables inet").split():
        return frozenset()
    return frozenset(links.list_forwarded_versions() - list_declared_versions())


def list_declared_versions(host: Path = Path("/")) -> set[int]:
    """Return the IP versions whose forwarding the host's sysctl files turn on."""
    text = "\n".join(_read_sysctl_files(host))
    return {
        version
        for version, name in _SYSCTL_PATTERNS.items()
        if re.search(rf"^\s*-?{name}\s*=\s*1\s*$", text, re.MULTILINE)
    }


def _read_sysctl_files(host: Path) -> Iterator[str]:
    for pattern in _SYSCTL_FILES:
        for file in host.glob(pattern):
            with suppress(OSError):
                yield file.read_text(errors="replace")
