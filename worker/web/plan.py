"""All that the proxy's configuration follows from, beside the tasks, which change without a new one."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from functools import cached_property

import msgspec

from common.model import Certificate, WebRoute
from common.wire import WebSettings
from worker.web.sites import Site


class ProxyInputs(msgspec.Struct, frozen=True, kw_only=True):
    """What managers say for web addresses beside the addresses. `certificates` by the id of the secret that has one, or by the cluster's
    own ids."""

    settings: WebSettings = WebSettings()
    certificates: dict[str, Certificate] = {}


class ProxyPlan(msgspec.Struct, frozen=True, kw_only=True, dict=True):
    """`servers`: their names by site, as slots.py has them. `spare`: backends for addresses to come. `sources`: this host's own addresses
    towards tasks. `plain`, `secure`: how many sockets there are for HTTP and for TLS. `logged`: whether each request is told
    (accesslog.py)."""

    sites: tuple[Site, ...]
    servers: dict[str, list[str]] = {}
    spare: tuple[Site, ...] = ()
    sources: tuple[str, ...] = ()
    settings: WebSettings = WebSettings()
    plain: int = 0
    secure: int = 0
    logged: bool = False

    @property
    def http_sites(self) -> Iterator[Site]:
        return (site for site in self.sites if site.address.tls != "passthrough")

    @cached_property
    def userlists(self) -> dict[str, bytes]:
        """Lines NAME:HASH by the id of their list: those of secrets, and those that addresses have themselves."""
        known, own = self.settings.accounts, [site.address for site in self.sites if site.address.users]
        complete = (address for address in own if not address.accounts or address.accounts in known)
        return known | {
            userlist_id(address): b"\n".join((known.get(address.accounts, b""), *map(str.encode, address.users)))
            for address in complete
        }

    @property
    def passthrough_sites(self) -> Iterator[Site]:
        return (site for site in self.sites if site.address.tls == "passthrough")


def userlist_id(address: WebRoute) -> str:
    """The id of the list of those who may come in; "" where all may."""
    if not address.users:
        return address.accounts
    return hashlib.sha256("\n".join((address.accounts, *address.users)).encode()).hexdigest()[:16]


def tls_hostnames(sites: tuple[Site, ...]) -> dict[str, WebRoute]:
    """The hosts that speak TLS here, each with the address that says how."""
    found: dict[str, WebRoute] = {}
    for site in sites:
        if site.address.tls in ("", "both"):
            for host in (site.address.host, *site.address.also):
                if host not in found or (site.address.certificate and not found[host].certificate):
                    found[host] = site.address
    return found


def is_localhost_only(sites: tuple[Site, ...]) -> bool:
    """Whether nobody but this machine asks for any of them."""
    hosts = {host for site in sites for host in (site.address.host, *site.address.also)}
    return all(host == "localhost" or host.endswith(".localhost") for host in hosts)
