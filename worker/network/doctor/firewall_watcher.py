"""Watches the host's own firewall. It reports a block to the managers, and restores Shoal's rules if the setup has enabled them.

This makes the rules persistent for firewalls that are loaded from the administrator's files, which Shoal never edits.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import structlog
from msgspec.structs import replace

from common.host.firewall import sync
from common.host.firewall.allow_lists import PortRange
from common.host.firewall.config import SETUP_COMMAND, load_config
from common.host.firewall.firewalld import select_bridge_patterns
from common.host.firewall.iptables import CHAIN_PREFIX
from common.host.firewall.nft_listing import NftChain
from common.host.firewall.ufw import UFW_RULE_CHAINS
from common.host.firewall.withheld import WithheldRule
from common.model import NodeDescription
from common.protocol.checkup import WARNING, DoctorFinding
from common.protocol.users_api import ApiListenerConfig
from common.settings import DaemonSettings
from worker.network.doctor.doctor import SCAN_PERIOD, NetworkDoctor
from worker.network.doctor.foreign_firewalls import HostRuleset, list_routed_networks, read_host_ruleset
from worker.network.firewall.firewall import Firewall
from worker.network.firewall.host_forwarding import HostForwarding
from worker.network.firewall.ports import HostPortReservations
from worker.network.kernel.links import enable_ip_forwarding
from worker.network.kernel.namespaces import NetnsThreadPool
from worker.network.kernel.nft_monitor import RulesetMonitor
from worker.network.model.catalog import NetworkCatalog

POLL_INTERVAL = 1.0  # minimum seconds between checks
_RETRY_INTERVAL = 10.0  # seconds; also the period with iptables-legacy, whose changes cannot be observed
_BOOT_TIMEOUT = 10.0  # seconds
_MAX_CPU_SHARE = 0.02  # slows polling down if the ruleset is large and keeps changing
_WATCHED_CHAINS = (CHAIN_PREFIX, *UFW_RULE_CHAINS)  # in addition to base chains
_LEGACY_TABLES = Path("/proc/net/ip_tables_names")

log = structlog.get_logger()


class _SyncInputs(NamedTuple):
    """Holds everything whose change calls for a new comparison."""

    chains: list[NftChain]
    ports: list[str]
    service_ports: list[str] | None
    bridges: list[str]
    daemon: sync.DaemonFacts
    withholds_changes: bool


class HostFirewallWatcher:
    def __init__(
        self,
        settings: DaemonSettings,
        catalog: NetworkCatalog,
        firewall: Firewall,
        ports: HostPortReservations,
        forwarding: HostForwarding,
        doctor: NetworkDoctor,
        threads: NetnsThreadPool,
    ) -> None:
        self._settings = settings
        self._catalog = catalog
        self._firewall = firewall
        self._ports = ports
        self._forwarding = forwarding
        self._doctor = doctor
        self._threads = threads
        self._blocking_chain = ""
        self._synced: _SyncInputs | None = None
        self._next_sync = 0.0
        self._api_port = 0
        self._api_config: ApiListenerConfig | None = None
        self._health_port: str | None = None
        self._opens_health_port = False
        self._withheld_changes: list[WithheldRule] = []
        self._changed = asyncio.Event()

    def set_api_port(self, port: int) -> None:
        """Allow the port of the cluster's TCP API, or none if it is 0."""
        self._api_port = port
        self._request_sync()

    def set_api_config(self, config: ApiListenerConfig) -> None:
        if config != self._api_config:
            self._api_config = config
            self._request_sync()

    def set_health_port(self, port: int, is_opened: bool) -> None:
        """Record the port of the health URL, or none if it is 0. `is_opened` is the cluster's consent to allow it."""
        name = f"{port}/tcp" if port else ""
        if (name, is_opened) != (self._health_port, self._opens_health_port):
            self._health_port = name
            self._opens_health_port = is_opened
            self._request_sync()

    def _request_sync(self) -> None:
        self._next_sync = 0.0
        self._changed.set()

    def list_findings(self) -> list[DoctorFinding]:
        step = f"an upgrade opens and closes no port: to enforce the rule, run `{SETUP_COMMAND}` on that node"
        published = [PortRange(protocol, port, port) for protocol, port in self._ports.list_reserved()]
        relevant = (rule for rule in self._withheld_changes if rule.is_relevant(published))
        return [DoctorFinding(level=WARNING, topic="firewall", text=rule.text, next=step) for rule in relevant]

    def describe(self, node: NodeDescription) -> NodeDescription:
        return replace(node, blocking_firewall_chain=self._blocking_chain)

    async def restore_at_boot(self) -> None:
        """Restore the rules before the first container connects out. `run` retries and logs a failure."""
        if self._settings.is_installed:
            with suppress(OSError):  # includes the timeout
                async with asyncio.timeout(_BOOT_TIMEOUT):
                    await asyncio.to_thread(
                        sync.refresh, (), outbound_only=self._settings.dev, daemon=self._describe_daemon()
                    )

    async def run(self) -> None:
        with closing(await self._threads.run(partial(RulesetMonitor, self._changed), RulesetMonitor.close)) as monitor:
            await self._watch(monitor)

    async def _watch(self, monitor: RulesetMonitor) -> None:
        previous = None
        while True:
            monitor.arm()
            ruleset, cpu_seconds = await self._threads.run(_read_ruleset_timed)
            is_due = time.monotonic() >= self._next_sync
            if (is_due or ruleset is not previous) and self._settings.is_installed:
                await self._restore_rules(ruleset, is_due=is_due)
            if ruleset is not previous or self._blocking_chain:
                self._blocking_chain = self._find_blocking_chain(await self._threads.run(read_host_ruleset))
            previous = ruleset
            await asyncio.sleep(max(POLL_INTERVAL, cpu_seconds / _MAX_CPU_SHARE))
            if not self._blocking_chain:
                await monitor.wait(self._seconds_until_sync())

    def _seconds_until_sync(self) -> float:
        if not self._settings.is_installed:
            return SCAN_PERIOD
        return max(0.0, self._next_sync - time.monotonic())

    def _find_blocking_chain(self, ruleset: HostRuleset) -> str:
        for chain in ruleset.blocking_chains:
            if any(chain.blocks_network(network.firewall_rules) for network in list_routed_networks(self._catalog)):
                return chain.description
        return ""

    async def _restore_rules(self, ruleset: HostRuleset, *, is_due: bool) -> None:
        try:
            config = load_config()
            if not (config and config.enabled):
                self._withheld_changes = []
                self._next_sync = time.monotonic() + _RETRY_INTERVAL
                return
            inputs = await self._collect_inputs(ruleset, withholds_changes=config.withholds_changes)
            if is_due or inputs != self._synced:
                await self._sync(inputs)
        except OSError as error:
            log.warning("failed to update the host's firewall", error=str(error), retry_in=_RETRY_INTERVAL)
            self._next_sync = time.monotonic() + _RETRY_INTERVAL

    async def _sync(self, inputs: _SyncInputs) -> None:
        has_legacy_rules = _LEGACY_TABLES.exists() and "filter" in _LEGACY_TABLES.read_text()
        self._next_sync = time.monotonic() + (_RETRY_INTERVAL if has_legacy_rules else SCAN_PERIOD)

        # Docker changes the bridge sysctls when it starts. After a flush, isolation must be restored before forwarding is allowed.
        if self._synced and inputs.chains != self._synced.chains:
            await self._forwarding.claim()
            await self._threads.run(partial(enable_ip_forwarding, ipv6=False))
            await self._doctor.repair_host_tables()
        self._synced = inputs

        commands = await asyncio.to_thread(
            sync.refresh,
            inputs.ports,
            inputs.service_ports,
            inputs.bridges,
            outbound_only=self._settings.dev,
            daemon=inputs.daemon,
        )
        if commands:
            log.info("updated the host's firewall", commands=commands)
            self._next_sync = 0.0  # the firewall may have been reloading meanwhile
        self._withheld_changes = await asyncio.to_thread(sync.list_withheld_changes)

    async def _collect_inputs(self, ruleset: HostRuleset, *, withholds_changes: bool) -> _SyncInputs:
        bridges = [network.options.interface for network in list_routed_networks(self._catalog)]
        patterns = await asyncio.to_thread(select_bridge_patterns, bridges)

        listening = self._firewall.listening_ports
        if listening is not None and self._api_port:
            listening = listening | {self._api_port}
        return _SyncInputs(
            chains=[chain for chain in ruleset.chains if chain.hook or chain.name.startswith(_WATCHED_CHAINS)],
            ports=self._list_node_ports(),
            service_ports=None if listening is None else [f"{port}/tcp" for port in sorted(listening)],
            bridges=patterns,
            daemon=self._describe_daemon(),
            withholds_changes=withholds_changes,
        )

    def _list_node_ports(self) -> list[str]:
        udp_ports = [self._settings.wireguard_port, *sorted(self._firewall.tunnel_ports)]
        return [f"{self._settings.peers_port}/tcp", *(f"{port}/udp" for port in udp_ports)]

    def _describe_daemon(self) -> sync.DaemonFacts:
        return sync.DaemonFacts(
            has_other_root=bool(self._settings.instance_suffix),
            wireguard_interface=self._settings.wireguard_interface,
            ports_in_use=self._list_ports_in_use(),
            health_port=self._health_port,
            opens_health_port=self._opens_health_port,
        )

    def _list_ports_in_use(self) -> list[str] | None:
        listening = self._firewall.listening_ports
        if listening is None or self._api_config is None:
            return None
        tcp_ports = sorted(listening)
        if self._api_config.port and not self._api_config.opens_port:
            tcp_ports.append(self._api_config.port)
        return [*self._list_node_ports(), *(f"{port}/tcp" for port in tcp_ports)]


def _read_ruleset_timed() -> tuple[HostRuleset, float]:
    started = time.thread_time()
    return read_host_ruleset(), time.thread_time() - started
