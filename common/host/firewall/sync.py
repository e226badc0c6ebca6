"""Plans and applies the changes to all firewalls of the host. Every function blocks, is safe to repeat, and raises OSError."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import NamedTuple

from common.host.firewall import config as config_store
from common.host.firewall.allow_lists import AllowRule, is_restricted
from common.host.firewall.commands import FirewallError, query_if_available, run_command
from common.host.firewall.config import FirewallConfig, load_config, save_config
from common.host.firewall.firewalld import list_firewalld_allow_rules, plan_firewalld, read_firewalld
from common.host.firewall.iptables import BUILT_IN_CHAINS, plan_iptables
from common.host.firewall.iptables_listing import FilterTable
from common.host.firewall.nftables import list_nft_allow_rules, plan_nftables, read_base_chains
from common.host.firewall.ufw import holding_ufw_lock, plan_ufw, translate_ufw_rules

_IPTABLES_TOOLS = {"ip": "iptables", "ip6": "ip6tables"}  # by nftables family


class _Plan(NamedTuple):
    commands: list[str]
    firewalld_entries: list[str]
    restricted_ports: list[str] | None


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
) -> list[str]:
    """If the rules are enabled, add `ports`, replace the other lists if given, and restore missing rules. Return the commands run."""
    if load_config() is None:
        return []
    with _locked():
        config = load_config()
        if not (config and config.enabled):
            return []
        if service_ports is not None:
            config.service_ports = service_ports
        if bridges is not None:
            config.bridges = bridges
        config.outbound_only = outbound_only
        return _apply(_with_ports(config, ports))


def _for_setup(config: FirewallConfig | None, ports: Sequence[str], *, outbound_only: bool) -> FirewallConfig:
    """Forget earlier allow lists, which only the setup does, because it shows its plan."""
    return replace(_with_ports(config or FirewallConfig(), ports), restricted_ports=[], outbound_only=outbound_only)


def _with_ports(config: FirewallConfig, ports: Sequence[str]) -> FirewallConfig:
    return replace(config, enabled=True, ports=list(dict.fromkeys([*config.ports, *ports])))


def _restore(previous: FirewallConfig | None) -> None:
    current = load_config() or FirewallConfig()
    _apply(replace(previous or FirewallConfig(), firewalld_entries=current.firewalld_entries))
    if previous is None:
        config_store.CONFIG_FILE.unlink()


def _plan(config: FirewallConfig) -> _Plan:
    with holding_ufw_lock():
        tables_by_family = {
            family: FilterTable(tool, query_if_available(f"{tool} -w -S")) for family, tool in _IPTABLES_TOOLS.items()
        }
    readable = [family for family, table in tables_by_family.items() if table.chains]
    nft_chains = [*read_base_chains([f"{family} filter {chain}" for family in readable for chain in BUILT_IN_CHAINS])]
    tables = [*tables_by_family.values()]
    zones = read_firewalld()

    config = _with_restrictions(config, (rule for table in tables for rule in table.list_allow_rules()))
    config = _with_restrictions(config, list_nft_allow_rules(nft_chains))
    config = _with_restrictions(config, list_firewalld_allow_rules(config, zones))

    firewalld = plan_firewalld(config, zones)
    commands = [*plan_ufw(config, tables), *firewalld.commands]
    for table in tables:
        ufw_rules = translate_ufw_rules(config, table, tables)
        commands += plan_iptables(config, table, ufw_rules, has_ufw=tables_by_family["ip"].has_active_ufw)
    commands += plan_nftables(config, nft_chains)
    return _Plan(commands, firewalld.entries, config.restricted_ports)


def _with_restrictions(config: FirewallConfig, allow_rules: Iterable[AllowRule]) -> FirewallConfig:
    """Add the ports that one firewall restricts."""
    if not config.enabled or config.restricted_ports is None:
        return config
    rules = set(allow_rules)
    found = [port for port in config.inbound_ports if is_restricted(port, rules)]
    return replace(config, restricted_ports=[*config.restricted_ports, *found])


def _apply(config: FirewallConfig) -> list[str]:
    """Save the configuration and run its commands. Entries are recorded before they exist, so a crash cannot orphan one."""
    plan = _plan(config)
    config = replace(config, restricted_ports=plan.restricted_ports)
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
