"""Plans and applies the changes to all firewalls of the host. Every function blocks, is safe to repeat, and raises OSError."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from copy import deepcopy
from dataclasses import replace
from typing import NamedTuple

from common.host.firewall import config as config_store
from common.host.firewall.allow_lists import AllowRule, has_allow_list, is_restricted
from common.host.firewall.commands import FirewallError, query_if_available, run_command
from common.host.firewall.config import WIREGUARD_INTERFACE, FirewallConfig, WithheldChanges, load_config, save_config
from common.host.firewall.firewalld import (
    FirewalldState,
    list_firewalld_allow_rules,
    list_missing_firewalld_rules,
    plan_firewalld,
    read_firewalld,
)
from common.host.firewall.iptables import (
    BUILT_IN_CHAINS,
    list_enforced_ufw_rules,
    list_missing_iptables_rules,
    plan_iptables,
)
from common.host.firewall.iptables_listing import FilterTable
from common.host.firewall.nftables import (
    BaseChain,
    list_missing_nft_rules,
    list_nft_allow_rules,
    plan_nftables,
    read_base_chains,
)
from common.host.firewall.ufw import (
    has_unloaded_ufw_rules,
    holding_ufw_lock,
    list_missing_ufw_rules,
    plan_ufw,
    translate_ufw_rules,
)
from common.host.firewall.withheld import (
    WithheldRule,
    describe_withheld_changes,
    follow_ufw_changes,
    update_withheld_ports,
    withhold_rate_limits,
)

_IPTABLES_TOOLS = {"ip": "iptables", "ip6": "ip6tables"}  # by nftables family


class _Plan(NamedTuple):
    commands: list[str]
    firewalld_entries: list[str]
    restricted_ports: list[str] | None
    withheld: WithheldChanges | None


class _Firewalls(NamedTuple):
    tables: list[FilterTable]
    nft_chains: list[BaseChain]
    zones: FirewalldState | None

    @property
    def has_ufw(self) -> bool:
        return any(table.has_active_ufw for table in self.tables)


class DaemonFacts(NamedTuple):
    """Describes the installed daemon. None stands for a fact that it does not know yet."""

    has_other_root: bool = False  # before 0.8.0, it then left the firewall unchanged
    wireguard_interface: str = WIREGUARD_INTERFACE
    ports_in_use: list[str] | None = (
        None  # even if it has yet to listen, but without those that a command has requested again
    )
    health_port: str | None = None
    opens_health_port: bool = False


class EnablePlan(NamedTuple):
    is_enabled: bool | None  # None if the administrator has not decided yet
    commands: list[str]
    restricted_ports: list[str]


def plan_enable(ports: Sequence[str], *, outbound_only: bool = False) -> EnablePlan:
    """Return what `enable` would do."""
    config = load_config()
    plan = _plan(_for_setup(config, ports, outbound_only=outbound_only))
    return EnablePlan(config.enabled if config else None, plan.commands, plan.restricted_ports or [])


def plan_remove() -> list[str]:
    config = load_config()
    return _plan(replace(config, enabled=False)).commands if config else []


def enable(ports: Sequence[str], *, outbound_only: bool = False) -> None:
    """Allow container traffic and these ports, in addition to those allowed earlier. A failure restores the previous rules."""
    with _locked():
        previous = load_config()
        try:
            _apply(_for_setup(previous, ports, outbound_only=outbound_only))
        except FirewallError:
            with suppress(FirewallError):
                _restore(previous)
            raise


def opt_out() -> None:
    """Record that Shoal must leave the firewall unchanged, unless it manages rules already."""
    with _locked():
        if load_config() is None:
            save_config(FirewallConfig())


def remove() -> None:
    """Remove Shoal's rules and the configuration."""
    if load_config():
        with _locked():
            _restore(None)


def refresh(
    ports: Sequence[str],
    service_ports: list[str] | None = None,
    bridges: list[str] | None = None,
    *,
    outbound_only: bool = False,
    daemon: DaemonFacts | None = None,
) -> list[str]:
    """If the rules are enabled, add `ports`, replace the other lists if given, and restore missing rules. Return the commands run."""
    if load_config() is None:
        return []
    with _locked():
        config = load_config()
        if not (config and config.enabled):
            return []
        daemon = daemon or DaemonFacts()
        if daemon.has_other_root and not config.is_maintained:
            config = _adopt(config)
        if not config.has_seen_rate_limits:
            config = _adopt_rate_limits(config)
        known_ports = [*config.ports, *config.service_ports]

        if service_ports is not None:
            config.service_ports = service_ports
        if bridges is not None:
            config.bridges = bridges
        config.outbound_only = outbound_only
        return _apply(_with_daemon_facts(_with_ports(config, ports), daemon, known_ports))


def list_withheld_changes() -> list[WithheldRule]:
    """Describe the rules that are not in effect until the administrator runs the setup."""
    with _locked():
        config = load_config()
        if not (config and config.enabled and config.withholds_changes):
            return []
        plan = _plan(_for_setup(config, (), outbound_only=config.outbound_only))
    return describe_withheld_changes(config, plan.commands)


def _adopt(config: FirewallConfig) -> FirewallConfig:
    """Withhold the differences of a firewall that no daemon has maintained. Allow lists count from now on."""
    firewalls = _read_firewalls()
    config = replace(config, restricted_ports=config.restricted_ports or [])
    config = _with_all_restrictions(config, firewalls)

    withheld = WithheldChanges()
    withheld.rules += list_missing_ufw_rules(config, firewalls.tables)
    withheld.rules += list_missing_firewalld_rules(config, firewalls.zones)
    withheld.rules += list_missing_nft_rules(config, firewalls.nft_chains)
    for table in firewalls.tables:
        withheld.rules += list_missing_iptables_rules(config, table, has_ufw=firewalls.has_ufw)
        withheld.seen_ufw_rules[table.tool] = translate_ufw_rules(config, table, firewalls.tables)
        withheld.enforced_ufw_rules[table.tool] = list_enforced_ufw_rules(table)
    return replace(config, withheld=withheld)


def _adopt_rate_limits(config: FirewallConfig) -> FirewallConfig:
    """Withhold the existing `ufw limit` rules, which would throttle a site or a database that has never been subject to them."""
    tables = _read_firewalls().tables
    if has_unloaded_ufw_rules(tables):
        return config

    desired = {table.tool: translate_ufw_rules(config, table, tables) for table in tables}
    return replace(config, has_seen_rate_limits=True, withheld=withhold_rate_limits(config.withheld, desired))


def _with_daemon_facts(config: FirewallConfig, daemon: DaemonFacts, known_ports: list[str]) -> FirewallConfig:
    config = replace(config, is_maintained=True, wireguard_interface=daemon.wireguard_interface)
    config.opens_health_port |= daemon.opens_health_port
    if daemon.health_port is not None:
        config.health_port = daemon.health_port
    if config.withheld:
        current_ports = [*config.ports, *config.service_ports]
        withheld = update_withheld_ports(config.withheld, known_ports, current_ports, daemon.ports_in_use)
        config.withheld = None if withheld.is_empty else withheld
    return config


def _for_setup(config: FirewallConfig | None, ports: Sequence[str], *, outbound_only: bool) -> FirewallConfig:
    """Forget earlier allow lists and withhold nothing, which only the setup does, because it shows its plan."""
    config = replace(_with_ports(config or FirewallConfig(), ports), restricted_ports=[], outbound_only=outbound_only)
    return replace(config, is_maintained=True, opens_health_port=True, has_seen_rate_limits=True, withheld=None)


def _with_ports(config: FirewallConfig, ports: Sequence[str]) -> FirewallConfig:
    return replace(config, enabled=True, ports=list(dict.fromkeys([*config.ports, *ports])))


def _restore(previous: FirewallConfig | None) -> None:
    current = load_config() or FirewallConfig()
    _apply(replace(previous or FirewallConfig(), firewalld_entries=current.firewalld_entries))
    if previous is None:
        config_store.CONFIG_FILE.unlink()


def _read_firewalls() -> _Firewalls:
    with holding_ufw_lock():
        tables_by_family = {
            family: FilterTable(tool, query_if_available(f"{tool} -w -S")) for family, tool in _IPTABLES_TOOLS.items()
        }
    readable = [family for family, table in tables_by_family.items() if table.chains]
    nft_chains = [*read_base_chains([f"{family} filter {chain}" for family in readable for chain in BUILT_IN_CHAINS])]
    return _Firewalls([*tables_by_family.values()], nft_chains, read_firewalld())


def _plan(config: FirewallConfig) -> _Plan:
    firewalls = _read_firewalls()
    config = _with_all_restrictions(deepcopy(config), firewalls)

    firewalld = plan_firewalld(config, firewalls.zones)
    commands = [*plan_ufw(config, firewalls.tables), *firewalld.commands]
    for table in firewalls.tables:
        ufw_rules = translate_ufw_rules(config, table, firewalls.tables)
        if config.enabled and config.withheld and firewalls.has_ufw:
            ufw_rules = _record_ufw_changes(config.withheld, table, ufw_rules)
        commands += plan_iptables(config, table, ufw_rules, has_ufw=firewalls.has_ufw)
    commands += plan_nftables(config, firewalls.nft_chains)
    return _Plan(commands, firewalld.entries, config.restricted_ports, config.withheld)


def _record_ufw_changes(withheld: WithheldChanges, table: FilterTable, desired: list[str]) -> list[str]:
    """Update `withheld`, unless ufw is still loading its rules, and return the rules to enforce."""
    tool = table.tool
    enforced = follow_ufw_changes(withheld.enforced_ufw_rules[tool], withheld.seen_ufw_rules[tool], desired)
    if table.has_loaded_ufw_rules:
        withheld.enforced_ufw_rules[tool] = enforced
        withheld.seen_ufw_rules[tool] = desired
    return enforced


def _with_all_restrictions(config: FirewallConfig, firewalls: _Firewalls) -> FirewallConfig:
    config = _with_restrictions(config, (rule for table in firewalls.tables for rule in table.list_allow_rules()))
    config = _with_restrictions(config, list_nft_allow_rules(firewalls.nft_chains))
    return _with_restrictions(config, list_firewalld_allow_rules(config, firewalls.zones))


def _with_restrictions(config: FirewallConfig, allow_rules: Iterable[AllowRule]) -> FirewallConfig:
    """Add the ports that one firewall restricts. Without a list of them, as from 0.2.0, only the health port can be restricted."""
    if not config.enabled or (config.restricted_ports is None and not config.health_port):
        return config
    rules = set(allow_rules)
    found = [port for port in config.inbound_ports if _must_not_open(config, port, rules)]
    if config.restricted_ports is None:
        return replace(config, health_port="") if config.health_port in found else config
    return replace(config, restricted_ports=[*config.restricted_ports, *found])


def _must_not_open(config: FirewallConfig, port: str, rules: set[AllowRule]) -> bool:
    """Scripts set the health port first and admit the load balancer afterward, so Shoal withdraws its rule for that port."""
    if port == config.health_port:
        return has_allow_list(port, rules)
    return is_restricted(port, rules)


def _apply(config: FirewallConfig) -> list[str]:
    """Save the configuration and run its commands. Entries are recorded before they exist, so a crash cannot orphan one."""
    plan = _plan(config)
    config = replace(config, restricted_ports=plan.restricted_ports, withheld=plan.withheld)
    _save_if_changed(replace(config, firewalld_entries=sorted({*config.firewalld_entries, *plan.firewalld_entries})))
    for command in plan.commands:
        run_command(command)
    _save_if_changed(replace(config, firewalld_entries=sorted(plan.firewalld_entries)))
    return plan.commands


def _save_if_changed(config: FirewallConfig) -> None:
    if config != load_config():  # restoring the rules must work on a full disk
        save_config(config)


@contextmanager
def _locked() -> Iterator[None]:
    """Serialize the daemon and the setup."""
    lock_file = config_store.CONFIG_FILE.with_name(".firewall.lock")
    lock_file.parent.mkdir(parents=True, exist_ok=True)
    descriptor = os.open(lock_file, os.O_CREAT | os.O_RDWR, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)
