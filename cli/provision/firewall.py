"""Plans and changes the firewalls of hosts, by running common/host/firewall on them over SSH. Functions raise CliError."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cli.api.errors import CliError
from cli.provision.facts import HostFacts, Port
from cli.provision.progress import Report
from cli.provision.remote import RemoteCommandError, RemoteHost, run_over_ssh
from common.host import firewall as host_firewall
from common.host.firewall.allow_lists import describe_restricted_ports

_WEB_PORTS = (Port(80, "tcp"), Port(443, "tcp"))
_MODULES = (  # in import order
    *("commands", "config", "allow_lists", "iptables_listing", "nft_listing"),
    *("firewalld", "iptables", "nftables", "ufw", "withheld", "sync"),
)
_RESULT_PREFIX = "firewall="  # shell profiles may print other lines
_REMEDY = "Repair the firewall, or pass --no-firewall to manage it yourself."
_LOADER = """
import json, os, sys, types
os.environ["PATH"] = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
os.umask(0o022)
package = sys.modules["common.host.firewall"] = types.ModuleType("common.host.firewall")
for name, source in {sources!a}:
    module = types.ModuleType("common.host.firewall." + name)
    sys.modules[module.__name__] = module
    setattr(package, name, module)
    exec(source, vars(module))
try:
    print("\\n{prefix}" + json.dumps(package.sync.{function}(*{arguments!a})))
except OSError as error:
    sys.exit(str(error))
"""


@dataclass(frozen=True)
class FirewallPlan:
    """Describes the changes to one host's firewall. There are no `commands` if nothing is blocked."""

    ports: Sequence[str]
    commands: Sequence[str]
    is_new: bool  # Shoal has not managed rules on this host before
    restricted_ports: Sequence[str] = ()


def plan_firewall(host: RemoteHost, facts: HostFacts, ports: Sequence[Port], release: str) -> FirewallPlan | None:
    """Return the changes that allow the cluster's `ports`, web traffic and container traffic, or None if none are to be made."""
    if not facts.probe_python:
        return None  # the host is surveyed again when it has Python
    names = [str(port) for port in (*ports, *_WEB_PORTS)]
    try:
        is_enabled, commands, restricted = call_on_host(host, facts, "plan_enable", names)
    except RemoteCommandError as error:
        raise CliError(f"{host.name}: cannot inspect the firewall: {error.message}\n  {_REMEDY}") from None
    if is_enabled:
        return FirewallPlan(names, commands, is_new=False, restricted_ports=restricted) if commands else None

    has_opted_out = is_enabled is False
    if facts.is_in_cluster and (has_opted_out or facts.current_release != release):
        return None  # an earlier release would neither restore the rules nor filter VXLAN
    return FirewallPlan(names, commands, is_new=True, restricted_ports=restricted)


def describe_firewall_plans(plans: Mapping[str, FirewallPlan]) -> Iterator[str]:
    """Yield the lines that the plan shows. Hosts with the same changes are listed together."""
    groups = defaultdict(list)
    for name, plan in plans.items():
        opened = [port for port in plan.ports if port not in plan.restricted_ports]
        groups[tuple(plan.commands), ", ".join(opened) or "no ports", tuple(plan.restricted_ports)].append(name)
    for (commands, ports, restricted), names in groups.items():
        if commands:
            yield f"Firewall rules for {', '.join(names)}, to allow container traffic and {ports}:"
            yield from (f"  {command}" for command in commands)
        else:
            yield f"No firewall rules are needed on {', '.join(names)}."
            yield f"  If a firewall is enabled later, Shoal allows container traffic and {ports} in it."
        if restricted:
            yield f"  {describe_restricted_ports(restricted)}"
    if plans:
        yield "The rules persist across reboots and reloads. To manage the firewall yourself, pass --no-firewall."


def add_rules(host: RemoteHost, facts: HostFacts, plan: FirewallPlan, report: Report) -> None:
    report("configuring the firewall")
    try:
        call_on_host(host, facts, "enable", [*plan.ports])
    except RemoteCommandError as error:
        raise CliError(f"{error.message}\n  {_REMEDY}") from None
    report("firewall configured")


def opt_out(host: RemoteHost, facts: HostFacts) -> None:
    """Keep `shoald setup` from adding rules."""
    call_on_host(host, facts, "opt_out")


def remove_rules(host: RemoteHost, facts: HostFacts) -> None:
    """Remove everything that Shoal added to the firewall. This needs no working installation."""
    if facts.probe_python:
        call_on_host(host, facts, "remove")


def call_on_host(host: RemoteHost, facts: HostFacts, function: str, *arguments: list[str]) -> Any:
    """Call a function of common/host/firewall/sync.py as root."""
    directory = Path(host_firewall.__file__).parent
    sources = [(name, (directory / f"{name}.py").read_text(encoding="utf-8")) for name in _MODULES]
    script = _LOADER.format(sources=sources, prefix=_RESULT_PREFIX, function=function, arguments=arguments)
    output = run_over_ssh(host.destination, host.as_root(facts.probe_python, "-I", "-"), script.encode())
    return json.loads(output.rpartition(_RESULT_PREFIX)[2].partition("\n")[0])
