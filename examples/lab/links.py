"""Models network faults between hosts, per direction: partitions, packet loss, rate limits and latency.

`Faults` does no I/O. It renders the faults as an nftables ruleset and tc commands, which examples/lab/fault_injector.py applies. Loss and
partitions are rules in the bridge's forward hook. A rate limit is an HTB class on the receiver's port, selected by the packet
priority that nftables sets. Frames of delayed links are diverted to examples/lab/delay.py before they reach the bridge.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec

from examples.lab.layout import HostAddress, LabError

OTHERS = "others"
_MIN_QUEUE_SIZE = 128 << 10  # bytes; a rate-limited link otherwise queues 0.1 s of traffic
TAP = "delay0"  # the device from which the delay process reads frames
_ROLES = ("managers", "workers")


class Fault(msgspec.Struct, frozen=True, omit_defaults=True):
    """The faults on the link from one host to another."""

    cut: bool = False
    drop: float = 0.0  # packet loss in percent
    rate: int = 0  # bits per second, or 0 for unlimited
    delay: float = 0.0  # added latency in milliseconds


class Link(msgspec.Struct, frozen=True, order=True):
    source: str
    target: str


class Faults(msgspec.Struct):
    """Holds all faults between hosts. A link without an entry is healthy."""

    entries: list[tuple[Link, Fault]] = []

    def for_link(self, link: Link) -> Fault:
        return dict(self.entries).get(link, Fault())

    def set(self, links: Iterable[Link], **changes: bool | float | int) -> None:
        """Change some fields of the links' faults, keeping the others."""
        table = dict(self.entries)
        for link in links:
            table[link] = msgspec.structs.replace(table.get(link, Fault()), **changes)
        self.entries = sorted((link, fault) for link, fault in table.items() if fault != Fault())

    def heal(self, links: Iterable[Link]) -> None:
        healed = set(links)
        self.entries = [(link, fault) for link, fault in self.entries if link not in healed]

    def has_delays(self) -> bool:
        return any(fault.delay for _, fault in self.entries)

    def nft_ruleset(self, hosts: Sequence[HostAddress], ports: Iterable[str] = ()) -> str:
        """Return nftables commands that replace the current rules. `ports` are those of the hosts that are on."""
        chains = [_chain("links", "type filter hook forward priority 0", self._forward_rules(hosts))]
        macs = {host.name: host.mac for host in hosts}
        aside = [
            _chain(port, f'type filter hook ingress device "{port}" priority 0', rules)
            for port in ports
            if (rules := self._delay_rules(port, macs))
        ]
        return _table("bridge", chains) + _table("netdev", aside)

    def _forward_rules(self, hosts: Sequence[HostAddress]) -> list[str]:
        rules = (
            [f"iifname . oifname {{ {_interface_pairs(cut)} }} drop"]
            if (cut := [k for k, f in self.entries if f.cut])
            else []
        )
        for percent in sorted({fault.drop for _, fault in self.entries if fault.drop}):
            lossy = [link for link, fault in self.entries if fault.drop == percent]
            rules.append(f"iifname . oifname {{ {_interface_pairs(lossy)} }} {_random_match(percent)} drop")
        numbers = {host.name: host.number for host in hosts}
        if slow := [link for link, fault in self.entries if fault.rate]:
            lanes = ", ".join(f'"{k.source}" . "{k.target}" : {_htb_class(numbers[k.source])}' for k in slow)
            rules.append(f"meta priority set iifname . oifname map {{ {lanes} }}")
        return rules

    def _delay_rules(self, port: str, macs: dict[str, str]) -> list[str]:
        """Return a port's ingress rules for delayed links.

        Delayed frames bypass the bridge, so loss is applied here. Frames of cut links continue to the bridge, which drops them.
        """
        rules = []
        for link, fault in self.entries:
            if link.source == port and fault.delay and not fault.cut:
                mac = f"ether daddr {macs[link.target]}"
                rules += [f"{mac} {_random_match(fault.drop)} drop"] * bool(fault.drop)
                rules.append(f'{mac} fwd to "{TAP}"')
        return rules

    def tc_commands(self, hosts: Sequence[HostAddress]) -> str:
        """Return rate limit commands for `tc -force -batch`. Deleting the qdisc fails harmlessly on ports without one."""
        lines = []
        for host in hosts:
            lines.append(f"qdisc del dev {host.name} root")
            slow = [(link.source, f.rate) for link, f in self.entries if f.rate and link.target == host.name]
            if slow:
                lines.append(f"qdisc add dev {host.name} root handle 1: htb")
            for source, rate in slow:
                lane = _htb_class(next(h.number for h in hosts if h.name == source))
                lines.append(f"class add dev {host.name} parent 1: classid {lane} htb rate {rate}bit quantum 20000")
                lines.append(f"qdisc add dev {host.name} parent {lane} bfifo limit {max(rate // 80, _MIN_QUEUE_SIZE)}")
        return "".join(f"{line}\n" for line in lines)


def _htb_class(number: int) -> str:
    return f"1:{number:x}"


def _random_match(percent: float) -> str:
    return f"numgen random mod 100000 < {round(percent * 1000)}"


def _chain(name: str, hook: str, rules: Sequence[str]) -> str:
    lines = [f"{hook}; policy accept;", *rules]
    return "  chain " + name + " {\n" + "".join(f"    {line}\n" for line in lines) + "  }\n"


def _table(family: str, chains: Sequence[str]) -> str:
    """Return commands that replace the table, whether or not it exists."""
    name = f"table {family} lab"
    return f"{name}\ndelete {name}\n{name} {{\n{''.join(chains)}}}\n"


def _interface_pairs(links: Iterable[Link]) -> str:
    return ", ".join(f'"{link.source}" . "{link.target}"' for link in links)


def links_between(
    hosts: Sequence[HostAddress], group: str, other: str = OTHERS, *, one_way: bool = False
) -> list[Link]:
    """Return the links from one group to another, and back unless `one_way`.

    A group is a comma-separated list of hosts and roles: "manager1", "manager1,worker2", "workers" or "all". `other` can also be
    "others". Raises LabError for unknown hosts or if there are no links.
    """
    here = expand_group(hosts, group)
    there = [host.name for host in hosts if host.name not in here] if other == OTHERS else expand_group(hosts, other)
    links = {Link(a, b) for a in here for b in there if a != b}
    if not one_way:
        links |= {Link(link.target, link.source) for link in links}
    if not links:
        raise LabError(f"no links between {group} and {other}")
    return sorted(links)


def expand_group(hosts: Sequence[HostAddress], group: str) -> list[str]:
    """Return the host names in a group. Raises LabError for an unknown one."""
    names = [host.name for host in hosts]
    found: list[str] = []
    for word in group.split(","):
        if word == "all":
            found += names
        elif word in _ROLES:
            found += [name for name in names if name.startswith(word[:-1])]
        elif word in names:
            found.append(word)
        else:
            raise LabError(f"unknown host {word!r}: this lab has {', '.join(names)}")
    return list(dict.fromkeys(found))


def parse_rate(text: str) -> int:
    """Parse "500kbit", "10mbit", "1gbit" or "64000" into bits per second. Raises LabError."""
    units = {"kbit": 10**3, "mbit": 10**6, "gbit": 10**9, "bit": 1}
    unit = next((unit for unit in units if text.endswith(unit)), "")
    try:
        rate = int(float(text.removesuffix(unit)) * units.get(unit, 1))
    except ValueError:
        rate = 0
    if rate < 8:
        raise LabError(f"invalid rate {text!r}: use a value such as 500kbit, 10mbit or 1gbit")
    return rate


def parse_delay(text: str) -> float:
    """Parse "30ms", "1.5s" or "20" into milliseconds. Raises LabError."""
    number, factor = (text[:-2], 1.0) if text.endswith("ms") else (text.removesuffix("s"), 1000.0)
    try:
        delay = float(number) * (factor if text.endswith("s") else 1.0)
    except ValueError:
        delay = -1.0
    if not 0 <= delay <= 60_000:
        raise LabError(f"invalid delay {text!r}: use a value such as 30ms or 1.5s, up to 60s")
    return delay
