"""Checks from this host that route hostnames resolve to the cluster's proxies."""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import Awaitable, Callable, Collection, Iterable
from contextlib import suppress
from functools import partial
from ipaddress import ip_address
from typing import NamedTuple

from common.aio.daemon_thread import run_in_daemon_thread
from common.model import Service, WebRoute
from common.model.web import HTTP_PORT, HTTPS_PORT, TLS_HTTPS
from common.net.error_messages import describe_request_error
from common.net.local_addresses import is_link_local_or_unspecified
from common.protocol.checkup import ERROR, UNKNOWN, WARNING
from common.web.service_routes import explicit_web_routes
from manager.state.web.dashboard_domain import list_dashboard_hostnames
from manager.store.base import StoreView
from manager.web_probe import PROBE_TIMEOUT, HostnameReachability, ProbeResult, ProxyProber

CHECK_TIMEOUT = 15.0  # seconds for all hostnames together
MAX_CONCURRENT_CHECKS = 20
RECHECK_INTERVAL = 5.0  # minimum seconds between rechecks, because the dashboard polls constantly
MAX_RESULT_AGE = 60.0  # seconds for which `refresh` reuses a result that is not a definite failure
REFRESH_TIMEOUT = PROBE_TIMEOUT + 1  # seconds; enough to notice a firewall that drops packets
_NAME_NOT_FOUND_ERRORS = (socket.EAI_NONAME, socket.EAI_NODATA)
_CLOUDFLARE_CANNOT_CONNECT = ("521", "522", "523", "525")  # HTTP statuses
_CLOUDFLARE_GETS_NO_RESPONSE = ("520", "524")  # after it has connected
_CLOUDFLARE_REJECTS_CERTIFICATE = "526"
_CLOUDFLARE_CANNOT_FIND_ORIGIN = "530"  # a DNS record or a Tunnel is broken
_GATEWAY_ERROR_STATUSES = ("502", "503")
_MISDIRECTED_STATUS = "421"
_HTTPS_PROBE_TIMEOUT = PROBE_TIMEOUT / 2  # seconds; both probes of an address must fit in one recheck
_MAX_LISTED_NODES = 3  # node addresses listed in a message


class HostnameProblem(NamedTuple):
    """A problem with a hostname, and a suggested fix. Most are warnings, because clients may resolve the name differently."""

    text: str
    hint: str
    level: str = WARNING


AddressCheck = Callable[[str, str, ProxyProber], Awaitable[HostnameProblem | None]]  # takes an address and a host


def resolve_host(host: str) -> list[str]:
    """Resolve a hostname to its IP addresses. This blocks. Raises OSError."""
    records = socket.getaddrinfo(host, HTTP_PORT, type=socket.SOCK_STREAM)
    return [*dict.fromkeys(str(address[0]) for *_, address in records)]


class HostnameChecker:
    """Checks hostnames on demand and caches the failures in `problems`."""

    def __init__(self, places: Callable[[str], list[str]] = resolve_host) -> None:
        self._resolve = places
        self.problems: dict[str, HostnameProblem] = {}
        self._last_recheck_time = 0.0
        self._refreshed_at: dict[str, float] = {}

    async def check_hosts(self, view: StoreView, hosts: Iterable[str]) -> None:
        timed_out = HostnameProblem("the DNS check timed out", "run `shoal doctor` again", UNKNOWN)
        self.problems |= dict.fromkeys(await self._check_with_timeout(view, hosts, CHECK_TIMEOUT), timed_out)

    async def recheck_failed(self, view: StoreView, hosts: Collection[str]) -> None:
        """Recheck the hosts that failed before, so that a fix shows up quickly."""
        failed = [host for host in self.problems if host in hosts]
        if failed and time.monotonic() >= self._last_recheck_time + RECHECK_INTERVAL:
            self._last_recheck_time = time.monotonic()
            await self._check_with_timeout(view, failed, PROBE_TIMEOUT)

    async def refresh(self, view: StoreView, hosts: Collection[str]) -> None:
        """Check the hosts that have no recent result. Those that do not finish in time keep their previous one."""
        now = time.monotonic()
        self._refreshed_at = {host: at for host, at in self._refreshed_at.items() if now - at < self._max_age(host)}
        due = [host for host in hosts if host not in self._refreshed_at]
        if due:
            await self._check_with_timeout(view, due, REFRESH_TIMEOUT)
            self._refreshed_at |= dict.fromkeys(due, time.monotonic())

    async def probe_reachability(self, view: StoreView, host: str) -> HostnameReachability:
        """Probe whether all of the hostname's addresses route HTTP requests to the cluster. The result is not cached."""
        prober = ProxyProber.from_view(view)
        try:
            addresses = await self._resolve_in_thread(host)
        except (OSError, UnicodeError) as error:
            return HostnameReachability(reaches_cluster=False, problem=_lookup_problem(error, prober).text)
        for address in filter(is_link_local_or_unspecified, addresses):
            problem = f"resolves to {address}, which other hosts cannot reach"
            return HostnameReachability(reaches_cluster=False, problem=problem)

        results = await asyncio.gather(*(prober.probe(address, host) for address in addresses))
        failures = {address: result for address, result in zip(addresses, results, strict=True) if result.error}
        for address, result in failures.items():
            if result.response:  # another server responds
                return HostnameReachability(reaches_cluster=False, problem=_probe_problem(address, result, prober).text)
        is_loopback = all(ip_address(address).is_loopback for address in addresses)
        return HostnameReachability(not failures, frozenset(failures), is_loopback)

    async def _resolve_in_thread(self, host: str) -> list[str]:
        async with asyncio.timeout(PROBE_TIMEOUT):
            return await asyncio.wrap_future(run_in_daemon_thread(partial(self._resolve, host), "names"))

    def _max_age(self, host: str) -> float:
        problem = self.problems.get(host)
        return RECHECK_INTERVAL if problem and problem.level != UNKNOWN else MAX_RESULT_AGE

    async def _check_with_timeout(self, view: StoreView, hosts: Iterable[str], timeout: float) -> Iterable[str]:
        """Check `hosts` concurrently, and return those still unchecked after `timeout` seconds."""
        prober, semaphore, pending = (
            ProxyProber.from_view(view),
            asyncio.Semaphore(MAX_CONCURRENT_CHECKS),
            dict.fromkeys(hosts),
        )

        checks = {host: _select_address_check(view, host) for host in pending}

        async def check_one(host: str) -> None:
            async with semaphore:
                problem = await self._check_host(host.replace("*", "shoal"), prober, checks[host])
            del pending[host]
            self.problems.pop(host, None)
            if problem:
                self.problems[host] = problem

        with suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                await asyncio.gather(*map(check_one, [*pending]))
        return pending

    def problems_for(self, route: WebRoute) -> dict[str, HostnameProblem]:
        """Return the known problems with the route's hostnames, by their full text."""
        problems = {host: self.problems[host] for host in (route.host, *route.redirect_from) if host in self.problems}
        return {f"{host}: {problem.text}": problem for host, problem in problems.items() if problem.level != UNKNOWN}

    async def _check_host(self, host: str, prober: ProxyProber, check_address: AddressCheck) -> HostnameProblem | None:
        try:
            addresses = await self._resolve_in_thread(host)
        except (OSError, UnicodeError) as error:
            return _lookup_problem(error, prober)
        for address in addresses:
            if is_link_local_or_unspecified(address):
                return HostnameProblem(
                    f"resolves to {address}, which other hosts cannot reach", _suggest_fix(address, prober)
                )
            if problem := await check_address(address, host, prober):
                return problem
        return None


def _select_address_check(view: StoreView, host: str) -> AddressCheck:
    if host in list_dashboard_hostnames(view):
        return _check_dashboard_address
    return partial(_check_route_address, is_https_only=_redirects_to_https(view, host))


def _redirects_to_https(view: StoreView, host: str) -> bool:
    routes = (route for service in view.find(Service, "host", host) for route in explicit_web_routes(service.spec))
    return any(route.host == host and route.tls == TLS_HTTPS and not route.redirect for route in routes)


async def _check_route_address(
    address: str, host: str, prober: ProxyProber, *, is_https_only: bool
) -> HostnameProblem | None:
    result = await prober.probe(address, host)
    if result.error:
        return _probe_problem(address, result, prober)
    if not is_https_only:
        return None

    with suppress(TimeoutError):
        async with asyncio.timeout(_HTTPS_PROBE_TIMEOUT):
            result = await _follow_to_https(address, host, prober, result)
    if result.is_downgraded:
        return _redirect_loop_problem(result)
    if result.error and result.is_from_cloudflare:
        return _cloudflare_problem(result, prober)
    return None


async def _check_dashboard_address(address: str, host: str, prober: ProxyProber) -> HostnameProblem | None:
    """Check the domain's own HTTPS response. Silence or a denial is no problem, because a front proxy may have an allow list."""
    first = await prober.probe(address, host)
    # This gets the probe's full time, because a load balancer may retry a failed handshake for three seconds.
    result = await _follow_to_https(address, host, prober, first)
    if result.is_from_dashboard:
        return None
    if result.port == HTTPS_PORT and (problem := _front_proxy_problem(result, prober)):
        return problem
    return _probe_problem(address, first, prober) if first.error else None


async def _follow_to_https(address: str, host: str, prober: ProxyProber, result: ProbeResult) -> ProbeResult:
    """Repeat a successful probe over HTTPS, which a front proxy can mishandle although it forwards HTTP correctly."""
    if not result.error and result.port == HTTP_PORT and address not in prober.nodes:
        return await prober.probe(address, host, HTTPS_PORT)
    return result


def _probe_problem(address: str, result: ProbeResult, prober: ProxyProber) -> HostnameProblem:
    if result.is_from_cloudflare:
        return _cloudflare_problem(result, prober)
    return HostnameProblem(f"resolves to {address}, but {result.error}", _suggest_fix(address, prober))


def _front_proxy_problem(result: ProbeResult, prober: ProxyProber) -> HostnameProblem | None:
    """Return how a front proxy breaks the dashboard, given an HTTPS response that is not the dashboard's own."""
    if result.is_from_cloudflare:
        front = "Cloudflare"
        hint = (
            "set Cloudflare's SSL/TLS encryption mode to Full (strict); "
            f"with a Tunnel, forward to port {HTTPS_PORT} and set originServerName to this hostname"
        )
    else:
        front = "a load balancer in front of the cluster"
        hint = (
            f"make it forward TCP, or forward to port {HTTPS_PORT} with this hostname as the TLS server name and Host"
        )

    if not result.error:  # the routes' frontend has responded
        text = f"every request fails, because {front} ends TLS and forwards it without the dashboard's server name"
        return HostnameProblem(text, hint, ERROR)
    if result.status == _MISDIRECTED_STATUS:
        return HostnameProblem(f"every request fails, because {front} changes its Host header", hint, ERROR)
    if result.status in _GATEWAY_ERROR_STATUSES:
        text = f"{front} returns status {result.status} over HTTPS, probably because it sends no TLS server name"
        return HostnameProblem(text, hint)
    if result.is_from_cloudflare and result.status.startswith("5"):
        return _cloudflare_problem(result, prober)
    return None


def _redirect_loop_problem(result: ProbeResult) -> HostnameProblem:
    if result.is_from_cloudflare:
        front = "Cloudflare"
        hint = (
            "change Cloudflare's SSL/TLS encryption mode from Flexible to Full (strict); "
            "with a Tunnel, list the address of cloudflared in `shoal web update --trusted`"
        )
    else:
        front = "a proxy in front of the cluster"
        hint = (
            "make it send X-Forwarded-Proto and list it in `shoal web update --trusted`, "
            f"or make it forward to port {HTTPS_PORT} with the hostname as the TLS server name"
        )
    return HostnameProblem(
        f"visitors get a redirect loop, because {front} forwards HTTPS requests over HTTP", hint, ERROR
    )


def _cloudflare_problem(result: ProbeResult, prober: ProxyProber) -> HostnameProblem:
    if result.status == _CLOUDFLARE_REJECTS_CERTIFICATE:
        text = "Cloudflare rejects the cluster's certificate (status 526), which can also block the ACME challenge for a valid one"
        hint = (
            "set Cloudflare's SSL/TLS encryption mode to Full until `shoal web renew` has obtained a certificate, "
            "or use DNS-01: `shoal web update --dns cloudflare --dns-file FILE`"
        )
        return HostnameProblem(text, hint, ERROR)
    if result.status in _CLOUDFLARE_CANNOT_CONNECT:
        hint = f"open ports {HTTP_PORT} and {HTTPS_PORT}/TCP to Cloudflare, and {_dns_hint(prober)}"
        return HostnameProblem(f"Cloudflare cannot connect to the cluster (status {result.status})", hint)
    if result.status in _CLOUDFLARE_GETS_NO_RESPONSE:
        hint = f"check the nodes' proxies with `shoal doctor`, and {_dns_hint(prober)}"
    elif result.status == _CLOUDFLARE_CANNOT_FIND_ORIGIN:
        hint = f"check that cloudflared runs if you use a Tunnel, or else {_dns_hint(prober)}"
    else:
        hint = (
            "exempt /.well-known/ from Cloudflare's challenges, redirects and Access rules, turn off Bot Fight Mode, "
            f"which allows no exemptions, and {_dns_hint(prober)}"
        )
    return HostnameProblem(f"Cloudflare returns status {result.status} instead of the cluster's response", hint)


def _lookup_problem(error: Exception, prober: ProxyProber) -> HostnameProblem:
    if getattr(error, "errno", None) in _NAME_NOT_FOUND_ERRORS:
        return HostnameProblem("no DNS record found", _dns_hint(prober))
    hint = "check that the DNS servers in /etc/resolv.conf on that manager respond"
    return HostnameProblem(f"DNS lookup failed on a manager: {describe_request_error(error)}", hint, UNKNOWN)


def _suggest_fix(address: str, prober: ProxyProber) -> str:
    if address in prober.not_listening:
        return f"the proxy on node {prober.nodes[address]} is not listening yet: check again with `shoal status`"
    if address in prober.nodes:
        return f"open ports {HTTP_PORT} and {HTTPS_PORT}/TCP on node {prober.nodes[address]}"
    return f"{_dns_hint(prober)}; if your router does not support hairpin NAT, test from outside your network"


def _dns_hint(prober: ProxyProber) -> str:
    """Say where public DNS records should point. Nodes often join over a private network, which visitors cannot reach."""
    addresses = sorted(filter(_is_public_address, prober.nodes))
    if len(addresses) > _MAX_LISTED_NODES:
        addresses[_MAX_LISTED_NODES:] = ["…"]
    nodes = f"your nodes ({', '.join(addresses)})" if addresses else "the public addresses of your nodes"
    return f"point DNS at {nodes}, or at a router or load balancer that forwards ports {HTTP_PORT} and {HTTPS_PORT} to them"


def _is_public_address(address: str) -> bool:
    try:
        return ip_address(address).is_global
    except ValueError:
        return False
