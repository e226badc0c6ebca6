"""The three files that a container sees in /etc: resolv.conf, hosts, hostname. Texts are pure; writing is in place.

A running container has these files mounted, so they are rewritten and never replaced.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import lru_cache
from ipaddress import ip_address
from pathlib import Path

import msgspec

from common.container_checks import check_single_line
from common.durable import write_in_place
from common.errors import InvalidArgument
from common.model.container import ContainerConfig, HostConfig

EMBEDDED_DNS_ADDRESS = "127.0.0.11"
HOST_GATEWAY = "host-gateway"
_RESOLV_CONF_PATHS = ("/etc/resolv.conf", "/run/systemd/resolve/resolv.conf")
_DEFAULT_HOSTS = """127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
fe00::\tip6-localnet
ff00::\tip6-mcastprefix
ff02::1\tip6-allnodes
ff02::2\tip6-allrouters
"""


class ResolvConf(msgspec.Struct, frozen=True):
    """The parts of a resolv.conf."""

    servers: tuple[str, ...] = ()
    search: tuple[str, ...] = ()
    options: tuple[str, ...] = ()


@lru_cache(maxsize=8)  # each container's start asks for the same
def parse_resolv_conf(text: str) -> ResolvConf:
    servers: list[str] = []
    search: tuple[str, ...] = ()
    options: list[str] = []
    for line in text.splitlines():
        words = line.split("#")[0].split(";")[0].split()
        if len(words) < 2:
            continue
        if words[0] == "nameserver":
            servers.append(words[1])
        elif words[0] in ("search", "domain"):
            search = tuple(words[1:])
        elif words[0] == "options":
            options += words[1:]
    return ResolvConf(tuple(servers), search, tuple(options))


def read_host_resolv_conf() -> ResolvConf:
    """The host's resolv.conf, or what systemd-resolved forwards to where that names only its stub."""
    stub = parse_resolv_conf(_read(_RESOLV_CONF_PATHS[0]))
    if stub.servers == ("127.0.0.53",) and (behind := parse_resolv_conf(_read(_RESOLV_CONF_PATHS[1]))).servers:
        return behind
    return stub


def is_loopback(server: str) -> bool:
    try:
        return ip_address(server.partition("%")[0]).is_loopback
    except ValueError:
        return False


def render_resolv_conf(resolver: ResolvConf) -> str:
    lines = [f"nameserver {server}" for server in resolver.servers]
    if resolver.search:
        lines.append("search " + " ".join(resolver.search))
    if resolver.options:
        lines.append("options " + " ".join(resolver.options))
    return "\n".join(lines) + "\n"


def apply_overrides(
    host: ResolvConf, *, dns: Sequence[str], search: Sequence[str], options: Sequence[str]
) -> ResolvConf:
    """The host's resolver with what the container asked for instead; a search domain "." asks for none."""
    return ResolvConf(
        tuple(dns) or host.servers,
        tuple(domain for domain in search if domain != ".") if search else host.search,
        tuple(options) or host.options,
    )


def without_loopback_servers(resolver: ResolvConf) -> ResolvConf:
    """For a container without embedded DNS: the host's loopback resolvers would be its own loopback, so without them."""
    servers = tuple(server for server in resolver.servers if not is_loopback(server))
    return ResolvConf(servers, resolver.search, resolver.options)


def with_embedded_dns(resolver: ResolvConf) -> ResolvConf:
    """For a container with embedded DNS, which forwards to `resolver.servers`."""
    options = resolver.options
    if not any(option.startswith("ndots:") for option in options):
        options = (*options, "ndots:0")
    return ResolvConf((EMBEDDED_DNS_ADDRESS,), resolver.search, options)


def check_dns_options(config: ContainerConfig, host: HostConfig) -> None:
    """What a user wants in these files. Raises InvalidArgument."""
    check_single_line("domain name", config.domainname)
    for domain in host.dns_search:
        check_single_line("DNS search domain", domain)
    for option in host.dns_options:
        check_single_line("DNS option", option)
    check_servers(host.dns)
    for text in host.extra_hosts or ():
        parse_extra_host(text)


def check_servers(servers: Iterable[str]) -> None:
    for server in servers:
        try:
            ip_address(server.partition("%")[0])
        except ValueError:
            raise InvalidArgument(f"{server!r} is not an IP address: --dns needs one") from None


def parse_extra_host(text: str) -> tuple[str, str]:
    """ "name:address" or "name=address" → (name, address or host-gateway). Raises InvalidArgument."""
    separator = "=" if "=" in text else ":"
    name, found, address = text.partition(separator)
    address = address.strip("[]")
    try:
        if address != HOST_GATEWAY:
            ip_address(address)
    except ValueError:
        found = ""
    if not found or not name or not name.isprintable() or " " in name:
        raise InvalidArgument(f"bad format for add-host: {text!r}: write it as name:address")
    return name, address


def render_hosts(own: Iterable[tuple[str, Sequence[str]]], extra: Iterable[tuple[str, str]]) -> str:
    """`own`: (address, names) of the container's interfaces; `extra`: (name, address)."""
    lines = [f"{address}\t{name}\n" for name, address in extra]
    lines += [f"{address}\t{' '.join(names)}\n" for address, names in own if names]
    return _DEFAULT_HOSTS + "".join(lines)


def write(path: Path, text: str) -> None:
    write_in_place(path, text.encode(), 0o644)


def _read(path: str) -> str:
    try:
        with open(path, "rb", buffering=0) as file:
            return file.readall().decode(errors="replace")
    except OSError:
        return ""
