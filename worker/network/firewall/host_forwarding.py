"""Records for which IP versions Shoal has turned forwarding on, and then keeps the node from routing for its uplinks.

The filter applies to development nodes and to those that have recorded that choice (closed_forwarding.py). It spares an IP version
whose forwarding the host's sysctl files turn on.

The record is in the state directory, and counts only for the boot that wrote it. It is written, and the filter applied, before the
sysctl changes. The filter is part of the host's table, so it outlives the daemon.

The record also lists the firewalls that filtered all bridges until Shoal moved them to the foreign ones (kernel/bridge_filtering.py),
because a bridge that another program creates later needs them too.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec
import structlog

from common.fs.durable import write_file_atomically
from common.settings import DaemonSettings
from worker.network.firewall.closed_forwarding import IP_VERSIONS, read_closed_forwarding, record_turned_on
from worker.network.firewall.declared_forwarding import list_declared_versions
from worker.network.firewall.firewall import Firewall
from worker.network.firewall.uplinks import Uplink, UplinkFilter, read_uplinks
from worker.network.kernel import links, nft
from worker.network.kernel.bridge_filtering import list_global_filters, move_filters_to_foreign_bridges
from worker.network.kernel.namespaces import NetnsThreadPool

_BOOT_ID_FILE = Path("/proc/sys/kernel/random/boot_id")

log = structlog.get_logger()


class _ForwardingRecord(msgspec.Struct):
    boot_id: str
    versions: list[int]
    bridge_filters: list[str] = []


class HostForwarding:
    """Call `load` before the host's table is rebuilt, and `claim` before forwarding is turned on."""

    def __init__(self, settings: DaemonSettings, firewall: Firewall, threads: NetnsThreadPool) -> None:
        self._settings = settings
        self._firewall = firewall
        self._threads = threads
        self._lock = asyncio.Lock()
        self._uplinks: frozenset[Uplink] = frozenset()
        self._closed: frozenset[int] = frozenset()
        self._filtered: frozenset[int] = frozenset()  # unless a sysctl file turns them on
        self.versions: frozenset[int] = frozenset()  # that Shoal has turned on since the boot
        self._bridge_filters: frozenset[str] = frozenset()
        self._filtered_bridges: frozenset[int] = frozenset()

    @property
    def filters_uplinks(self) -> bool:
        return bool(self._closed)

    async def load(self) -> None:
        self.versions = await self._threads.run(partial(read_claimed_versions, self._settings))
        if record := await asyncio.to_thread(_read_record, self._settings):
            self._bridge_filters = frozenset(record.bridge_filters)
        self._closed = await asyncio.to_thread(list_closed_versions, self._settings)
        await asyncio.to_thread(self._save_record)
        self._firewall.uplink_filter = await self._build_filter()

    async def claim(self, *, ipv6: bool = False) -> None:
        """Take responsibility for the forwarding that is still off: that of IPv4, and with `ipv6`, of both versions.

        This also exempts Shoal's bridges from br_netfilter. Raises OSError.
        """
        needed = {4, 6} if ipv6 else {4}
        async with self._lock:
            if added := needed - self.versions - links.list_forwarded_versions():
                self.versions |= added
                await asyncio.to_thread(self._save_record)
                await self._apply_filter()

            if enabled := list_global_filters():
                self._bridge_filters |= enabled
                self._filtered_bridges = frozenset()
                await asyncio.to_thread(self._save_record)
                await self._filter_foreign_bridges()

    async def follow_bridges(self) -> None:
        """Give new foreign bridges the filtering that they would have had without Shoal. Raises OSError."""
        async with self._lock:
            if self._bridge_filters:
                await self._filter_foreign_bridges()

    async def _filter_foreign_bridges(self) -> None:
        move = partial(move_filters_to_foreign_bridges, self._bridge_filters, self._filtered_bridges)
        self._filtered_bridges = await self._threads.run(move)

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
        versions = self._filtered - await asyncio.to_thread(list_declared_versions)
        if not versions:
            return UplinkFilter()
        self._uplinks = await self._threads.run(partial(read_uplinks, self._uplinks))
        return UplinkFilter(versions, self._uplinks)

    def _save_record(self) -> None:
        """Save the record, and derive the filtered versions. This blocks."""
        turned_on = self.versions | read_closed_forwarding(self._settings.root).turned_on
        self._filtered = turned_on & self._closed

        record = _ForwardingRecord(_BOOT_ID_FILE.read_text(), sorted(self.versions), sorted(self._bridge_filters))
        try:
            write_file_atomically(_record_file(self._settings), msgspec.json.encode(record), durable=False)
            record_turned_on(self._settings.root, self.versions)
        except OSError as error:  # a full disk must not cut the containers off
            log.warning("failed to record that forwarding is turned on", error=str(error))


def list_closed_versions(settings: DaemonSettings) -> frozenset[int]:
    """Return the IP versions that are filtered once Shoal has turned their forwarding on. This blocks."""
    return IP_VERSIONS if settings.dev else read_closed_forwarding(settings.root).closed


def _record_file(settings: DaemonSettings) -> Path:
    return settings.state / "network" / "forwarding.json"


def _read_record(settings: DaemonSettings) -> _ForwardingRecord | None:
    """Return the record of the current boot, if there is one."""
    with suppress(FileNotFoundError, msgspec.DecodeError):
        record = msgspec.json.decode(_record_file(settings).read_bytes(), type=_ForwardingRecord)
        if record.boot_id == _BOOT_ID_FILE.read_text():
            return record
    return None


def read_claimed_versions(settings: DaemonSettings) -> frozenset[int]:
    """Return the IP versions whose forwarding this daemon has turned on since the host booted. This blocks.

    Versions before 0.8.0 kept no record. If one has run since the boot, it is responsible unless the host's sysctl files are.
    """
    if record := _read_record(settings):
        return frozenset(record.versions)

    if settings.nft_table not in nft.apply_nft_script("list tables inet").split():
        return frozenset()
    return frozenset(links.list_forwarded_versions() - list_declared_versions())
