"""Adds a chain such as SHOAL-FORWARD to each built-in iptables chain that denies by default.

The jump to it is the last rule before that default, so the administrator's own rules, fail2ban and Docker's isolation take precedence.
Port rules are stateless, because tunnel packets bypass connection tracking.
"""

from __future__ import annotations

from collections.abc import Iterator

from common.host.firewall.config import BRIDGE_GROUP, FirewallConfig
from common.host.firewall.iptables_listing import FilterTable

BUILT_IN_CHAINS = ("INPUT", "FORWARD", "OUTPUT")
CHAIN_PREFIX = "SHOAL-"
_UFW_CHAIN = f"{CHAIN_PREFIX}UFW"
# Selects the connections to published ports, except those from Shoal's own containers.
_UFW_JUMP = (
    f"-m devgroup ! --src-group {BRIDGE_GROUP:#x} --dst-group {BRIDGE_GROUP:#x} "
    f"-m conntrack --ctstate DNAT -j {_UFW_CHAIN}"
)


def plan_iptables(config: FirewallConfig, table: FilterTable, ufw_rules: list[str], *, has_ufw: bool) -> list[str]:
    """Return the commands for one table. `ufw_rules` filter published ports, and are in place before forwarding is allowed."""
    inbound_ports = _select_inbound_ports(config, table, has_ufw=has_ufw)

    changes: list[str] = []
    if ufw_rules:
        changes += _plan_own_chain(table, _UFW_CHAIN, ufw_rules)
    changes += _plan_built_in_chain(config, table, "INPUT", inbound_ports)
    changes += _plan_built_in_chain(config, table, "FORWARD", [], jumps_to_ufw_rules=bool(ufw_rules))
    changes += _plan_built_in_chain(config, table, "OUTPUT", config.open_ports)
    if not ufw_rules and _UFW_CHAIN in table.chains:
        changes += [f"-F {_UFW_CHAIN}", f"-X {_UFW_CHAIN}"]
    return [f"{table.tool} -w {change}" for change in changes]


def _select_inbound_ports(config: FirewallConfig, table: FilterTable, *, has_ufw: bool) -> list[str]:
    is_left_to_ufw = has_ufw and not table.denies_before_ufw("INPUT")
    if is_left_to_ufw or config.withholds(_name_rule(table.tool, "INPUT")):
        return []
    return config.inbound_ports


def _name_rule(tool: str, chain: str) -> str:
    ports = "published ports" if chain == "FORWARD" else "its ports"
    return f"Shoal's rule for {ports} in chain {chain} of {tool}"


def list_missing_iptables_rules(config: FirewallConfig, table: FilterTable, *, has_ufw: bool) -> Iterator[str]:
    """Name the rules for inbound connections that the table lacks."""
    chains = [] if config.outbound_only else ["FORWARD"]
    if _select_inbound_ports(config, table, has_ufw=has_ufw):
        chains.append("INPUT")
    for chain in chains:
        if table.find_default_denial(chain) is not None and not _has_jump(table, chain):
            yield _name_rule(table.tool, chain)


def list_enforced_ufw_rules(table: FilterTable) -> list[str]:
    return table.chains.get(_UFW_CHAIN, []) if _has_jump(table, "FORWARD") else []


def _has_jump(table: FilterTable, chain: str) -> bool:
    return f"-j {CHAIN_PREFIX}{chain}" in table.chains.get(chain, [])


def _plan_built_in_chain(
    config: FirewallConfig, table: FilterTable, chain: str, ports: list[str], *, jumps_to_ufw_rules: bool = False
) -> Iterator[str]:
    rules = [_UFW_JUMP] if jumps_to_ufw_rules else []
    position = table.find_default_denial(chain)
    if position is None:
        position = table.find_ufw_default(chain)
    else:
        rules += _list_rules(config, table.tool, chain, ports)

    if config.enabled and rules and position is not None:
        yield from _plan_own_chain(table, CHAIN_PREFIX + chain, rules)
        yield from _plan_jump(table, chain, position)
    else:
        yield from _plan_removal(table, chain)


def _list_rules(config: FirewallConfig, tool: str, chain: str, ports: list[str]) -> Iterator[str]:
    """Yield the rules exactly as `iptables -S` prints them."""
    if chain == "FORWARD" and (config.outbound_only or config.withholds(_name_rule(tool, chain))):
        yield f"-m devgroup --dst-group {BRIDGE_GROUP:#x} -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"
    elif chain != "INPUT":
        yield f"-m devgroup --dst-group {BRIDGE_GROUP:#x} -j ACCEPT"  # Shoal's own table admits only published ports
    if chain == "FORWARD":
        yield f"-m devgroup --src-group {BRIDGE_GROUP:#x} -j ACCEPT"
        return
    # The tunnel uses IPv6 inside, even on hosts that otherwise drop all of it.
    if tool == "ip6tables" and not config.outbound_only:
        yield f"{'-i' if chain == 'INPUT' else '-o'} {config.wireguard_interface} -j ACCEPT"
    for port in ports:
        number, protocol = port.split("/")
        yield f"-p {protocol} -m {protocol} --dport {number} -j ACCEPT"


def _plan_own_chain(table: FilterTable, own: str, rules: list[str]) -> Iterator[str]:
    """Give a chain these rules in this order. Insertions come first, so that a rule that moves is never missing."""
    from difflib import SequenceMatcher  # imported lazily to save memory

    if own not in table.chains:
        yield f"-N {own}"
    matcher = SequenceMatcher(None, table.chains.get(own, []), rules, autojunk=False)
    obsolete_numbers: list[int] = []
    for operation, old_start, old_end, new_start, new_end in matcher.get_opcodes():
        if operation == "equal":
            continue
        offset = len(obsolete_numbers) + 1
        for index in range(new_start, new_end):
            yield f"-I {own} {index + offset} {rules[index]}"
        first_obsolete = new_end + offset
        obsolete_numbers += range(first_obsolete, first_obsolete + old_end - old_start)
    yield from (f"-D {own} {number}" for number in reversed(obsolete_numbers))


def _plan_jump(table: FilterTable, chain: str, position: int) -> Iterator[str]:
    """Move the jump without interrupting traffic. It is not deleted by number, because another process may renumber this chain."""
    jump = f"-j {CHAIN_PREFIX}{chain}"
    reached = table.chains[chain][:position]
    if reached[-1:] == [jump]:
        return
    if jump not in reached:
        yield from [f"-D {chain} {jump}"] * table.chains[chain].count(jump)
    yield f"-I {chain} {position + 1} {jump}"
    yield from [f"-D {chain} {jump}"] * reached.count(jump)  # each deletes the first match


def _plan_removal(table: FilterTable, chain: str) -> Iterator[str]:
    own = CHAIN_PREFIX + chain
    if own in table.chains:
        yield from [f"-D {chain} -j {own}"] * table.chains[chain].count(f"-j {own}")
        yield f"-F {own}"
        yield f"-X {own}"
