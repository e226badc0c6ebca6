"""Checks from this host that route hostnames resolve to the cluster's proxies."""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from common.aio.daemon_thread import run_in_daemon_thread
from common.model import WebRoute
from common.net.error_messages import describe_request_error
from common.net.local_addresses import is_link_scoped
from common.protocol.checkup import UNKNOWN, WARNING
from manager.api.web_probe import HTTP_PORT, HTTPS_PORT, PROBE_TIMEOUT, ProxyProber
from manager.store.base import View

CHECK_TIMEOUT = 15.0  # seconds for all hostnames together
MAX_CONCURRENT_CHECKS = 20
RECHECK_INTERVAL = 5.0  # minimum seconds between rechecks, because the dashboard polls constantly
_NAME_NOT_FOUND_ERRORS = (socket.EAI_NONAME, socket.EAI_NODATA)
_MAX_LISTED_NODES = 3  # node addresses listed in a message


class HostnameProblem(NamedTuple):
    """A problem with a hostname. `text` describes it and `step` suggests a fix."""

    text: str
    step: str
    level: str = WARNING


def resolve_host(host: str) -> list[str]:
    """Resolve a hostname to its IP addresses. This blocks. Raises OSError."""
    found = socket.getaddrinfo(host, HTTP_PORT, type=socket.SOCK_STREAM)
    return [*dict.fromkeys(str(address[0]) for *_, address in found)]


class HostnameChecker:
    """Checks hostnames on demand and caches the failures in `problems`."""

    def __init__(self, places: Callable[[str], list[str]] = resolve_host) -> None:
        self._resolve = places
        self.problems: dict[str, HostnameProblem] = {}
        self._last_recheck_time = 0.0

    async def check_hosts(self, view: View, hosts: Iterable[str]) -> None:
        """Check all of `hosts`."""
        late = HostnameProblem("there was no time to look where the name leads", "run `shoal doctor` again", UNKNOWN)
        self.problems |= dict.fromkeys(await self._check_with_timeout(view, hosts, CHECK_TIMEOUT), late)

    async def recheck_failed(self, view: View, hosts: Collection[str]) -> None:
        """Recheck the hosts that failed before, so that a fix shows up quickly."""
        troubled = [host for host in self.problems if host in hosts]
        if troubled and time.monotonic() >= self._last_recheck_time + RECHECK_INTERVAL:
            self._last_recheck_time = time.monotonic()
            await self._check_with_timeout(view, troubled, PROBE_TIMEOUT)

    async def _check_with_timeout(self, view: View, hosts: Iterable[str], patience: float) -> Iterable[str]:
        """Check `hosts` concurrently, and return those still unchecked after `patience` seconds."""
        proxies, free, left = (
            ProxyProber.from_view(view),
            asyncio.Semaphore(MAX_CONCURRENT_CHECKS),
            dict.fromkeys(hosts),
        )

        async def check_one(host: str) -> None:
            async with free:
                trouble = await self._check_host(host.replace("*", "shoal"), proxies)
            del left[host]
            self.problems.pop(host, None)
            if trouble:
                self.problems[host] = trouble

        with suppress(TimeoutError):
            async with asyncio.timeout(patience):
                await asyncio.gather(*map(check_one, [*left]))
        return left

    def problems_for(self, address: WebRoute) -> dict[str, str]:
        """Map each known problem with the route's hostnames to its suggested fix."""
        known = {host: self.problems[host] for host in (address.host, *address.also) if host in self.problems}
        return {f"{host}: {trouble.text}": trouble.step for host, trouble in known.items() if trouble.level != UNKNOWN}

    async def _check_host(self, host: str, proxies: ProxyProber) -> HostnameProblem | None:
        try:
            async with asyncio.timeout(PROBE_TIMEOUT):
                found = await asyncio.wrap_future(run_in_daemon_thread(partial(self._resolve, host), "names"))
        except (OSError, UnicodeError) as error:
            return _lookup_problem(error, proxies)
        for place in found:
            if is_link_scoped(place):
                return HostnameProblem(
                    f"the name leads to {place}, which is no address for others", _suggest_fix(place, proxies)
                )
            if why := await proxies.probe(place, host):
                return HostnameProblem(f"the name leads to {place}, where {why}", _suggest_fix(place, proxies))
        return None


def _lookup_problem(error: Exception, proxies: ProxyProber) -> HostnameProblem:
    if getattr(error, "errno", None) in _NAME_NOT_FOUND_ERRORS:
        return HostnameProblem("DNS does not know the name", _dns_hint(proxies))
    step = "`cat /etc/resolv.conf` there shows the DNS servers: one of them has to answer"
    return HostnameProblem(
        f"the name could not be looked up on a manager's machine: {describe_request_error(error)}", step, UNKNOWN
    )


def _suggest_fix(place: str, proxies: ProxyProber) -> str:
    if place in proxies.nodes:
        return f"that is node {proxies.nodes[place]}: open ports {HTTP_PORT} and {HTTPS_PORT}/TCP there"
    return f"{_dns_hint(proxies)}; some routers do not answer their own network: then try the address from elsewhere"


def _dns_hint(proxies: ProxyProber) -> str:
    known = sorted(proxies.nodes)
    nodes = ", ".join(known[:_MAX_LISTED_NODES]) + (", …" if len(known) > _MAX_LISTED_NODES else "")
    return f"let DNS name your nodes ({nodes}), or what leads ports {HTTP_PORT} and {HTTPS_PORT} to them"
