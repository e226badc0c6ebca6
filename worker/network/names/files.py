"""Parses, renders and writes a container's resolv.conf, hosts and hostname files.

These files are bind-mounted into running containers, so they are rewritten in place and never replaced.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import lru_cache
from ipaddress import ip_address
from pathlib import Path

import msgspec

from common.errors import InvalidArgument
from common.fs.durable import write_in_place
from common.model.container import ContainerConfig, HostConfig
from common.specs.container_checks import check_single_line

EMBEDDED_DNS_ADDRESS = "127.0.0.11"
HOST_GATEWAY = "host-gateway"
HOST_RESOLV_CONF = "/etc/resolv.conf"
SYSTEMD_RESOLV_CONF = "/run/systemd/resolve/resolv.conf"
_SYSTEMD_STUB_ADDRESS = "127.0.0.53"
_MAX_FILE_SIZE = 64 << 10
_DEFAULT_HOSTS = """127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
fe00::\tip6-localnet
ff00::\tip6-mcastprefix
ff02::1\tip6-allnodes
ff02::2\tip6-allrouters
"""


class ResolvConf(msgspec.Struct, frozen=True):
    servers: tuple[str, ...] = ()
    search: tuple[str, ...] = ()
    options: tuple[str, ...] = ()


@lru_cache(maxsize=8)  # every container start parses the same text
def parse_resolv_conf(text: str) -> ResolvConf:
    servers: list[str] = []
    search: tuple[str, ...] = ()
    options: list[str] = []
    for line in text.splitlines():
        fields = line.split("#")[0].split(";")[0].split()
        if len(fields) < 2:
            continue
        if fields[0] == "nameserver":
            servers.append(fields[1])
        elif fields[0] in ("search", "domain"):
            search = tuple(fields[1:])
        elif fields[0] == "options":
            options += fields[1:]
    return ResolvConf(tuple(servers), search, tuple(options))


def read_host_resolv_conf() -> ResolvConf:
    return parse_resolv_conf(read_etc_file(HOST_RESOLV_CONF))


def bypass_stub_resolver(host: ResolvConf) -> ResolvConf:
    """Replace systemd-resolved's stub with its current upstream servers."""
    if host.servers != (_SYSTEMD_STUB_ADDRESS,):
        return host
    upstream = parse_resolv_conf(read_etc_file(SYSTEMD_RESOLV_CONF))
    return upstream if upstream.servers else host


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


def apply_dns_overrides(
    host: ResolvConf, *, dns: Sequence[str], search: Sequence[str], options: Sequence[str]
) -> ResolvConf:
    """Apply the container's overrides to the host's config. A search domain of "." clears the search list."""
    return ResolvConf(
        tuple(dns) or host.servers,
        tuple(domain for domain in search if domain != ".") if search else host.search,
        tuple(options) or host.options,
    )


def without_loopback_servers(resolver: ResolvConf) -> ResolvConf:
    """Remove loopback servers, which a container without embedded DNS cannot reach from its own namespace."""
    servers = tuple(server for server in resolver.servers if not is_loopback(server))
    return ResolvConf(servers, resolver.search, resolver.options)


def with_embedded_dns(resolver: ResolvConf) -> ResolvConf:
    """Return the config for a container that uses the embedded resolver, which forwards to `resolver.servers`."""
    options = resolver.options
    if not any(option.startswith("ndots:") for option in options):
        options = (*options, "ndots:0")
    return ResolvConf((EMBEDDED_DNS_ADDRESS,), resolver.search, options)


def check_dns_options(config: ContainerConfig, host: HostConfig) -> None:
    """Validate the user's DNS and hosts options. Raises InvalidArgument."""
    check_single_line("domain name", config.domainname)
    for domain in host.dns_search:
        check_single_line("DNS search domain", domain)
    for option in host.dns_options:
        check_single_line("DNS option", option)
    check_dns_servers(host.dns)
    for text in host.extra_hosts or ():
        parse_extra_host(text)


def check_dns_servers(servers: Iterable[str]) -> None:
    for server in servers:
        try:
            ip_address(server.partition("%")[0])
        except ValueError:
            raise InvalidArgument(f"invalid DNS server {server!r}: must be an IP address") from None


def parse_extra_host(text: str) -> tuple[str, str]:
    """Parse "name:address" or "name=address" into (name, address). The address may be host-gateway. Raises InvalidArgument."""
    separator = "=" if "=" in text else ":"
    name, delimiter, address = text.partition(separator)
    address = address.strip("[]")
    try:
        if address != HOST_GATEWAY:
            ip_address(address)
    except ValueError:
        delimiter = ""
    if not delimiter or not name or not name.isprintable() or " " in name:
        raise InvalidArgument(f"bad format for add-host: {text!r}: expected name:address")
    return name, address


def render_hosts_file(interfaces: Iterable[tuple[str, Sequence[str]]], extra: Iterable[tuple[str, str]]) -> str:
    """Render a hosts file. `interfaces` holds (address, names) for the container's interfaces, and `extra` holds (name, address)."""
    lines = [f"{address}\t{name}\n" for name, address in extra]
    lines += [f"{address}\t{' '.join(names)}\n" for address, names in interfaces if names]
    return _DEFAULT_HOSTS + "".join(lines)


def write_etc_file(path: Path, text: str) -> None:
    write_in_place(path, text.encode(), 0o644)


def read_etc_file(path: str | Path) -> str:
    """Return "" if the file cannot be read. A container can make its own files arbitrarily large."""
    try:
        with open(path, "rb", buffering=0) as file:
            return file.read(_MAX_FILE_SIZE).decode(errors="replace")
    except OSError:
        return ""
