"""HTTP to registries: connections shared by all that goes on at a time, proxies from the environment, redirects, TLS."""

from __future__ import annotations

import socket
import ssl
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Literal

import aiohttp
from yarl import URL

from common import caller
from common.caller import DEPLOY
from common.errors import Forbidden, Unavailable
from common.reasons import reason
from common.registry_address import is_own
from common.settings import Settings
from common.version import VERSION
from worker.distribution.confined import OwnAddress, is_confined, outside
from worker.distribution.endpoints import Endpoint, has_certificate, is_insecure, is_listed, tls
from worker.node.pool import Pool
from worker.node.proxies import proxy
from worker.node.web import REDIRECTS

_HOPS = 10
_TIMEOUT = aiohttp.ClientTimeout(total=None, sock_connect=10, sock_read=60)
_PATIENT = aiohttp.ClientTimeout(
    total=None, sock_connect=10, sock_read=1800
)  # a registry may copy a large blob before it answers
_KEEP_THE_BODY = (307, 308)
FAILURES = (aiohttp.ClientError, TimeoutError, ConnectionError)


class Transport(Pool):
    """The connections to all registries. Those for users of stacks are apart; `named`: the settings name all places themselves."""

    def __init__(self, settings: Settings, *, named: bool = False) -> None:
        super().__init__(_session)
        self.settings = settings
        self.named = named
        self._confined = Pool(partial(_session, outside))

    @asynccontextmanager
    async def use(self) -> AsyncIterator[None]:
        async with super().use(), self._confined.use():
            yield

    def session_for(self, endpoint: Endpoint, target: URL) -> aiohttp.ClientSession:
        """For a request to `target` that asking the endpoint led to."""
        host, settings = endpoint.host, self.settings
        named = endpoint.mirror or is_own(host, settings.registry) or is_listed(host, settings.insecure_registries)
        free = self.named or (named and _host(target) == host) or proxy(target) is not None
        return self.session if free or not is_confined() else self._confined.session


def _host(target: URL) -> str:
    """With its port, as people write it."""
    return target.authority.rpartition("@")[2]


def _session(make: Callable[[tuple[Any, ...]], socket.socket] | None = None) -> aiohttp.ClientSession:
    # Digests are of what is stored: nothing on the way is to compress it.
    headers = {"User-Agent": f"shoal/{VERSION}", "Accept-Encoding": "identity"}
    connector = aiohttp.TCPConnector(limit_per_host=16, socket_factory=make)
    # All users of the node share this session, and Harbor rejects uploads that carry its session cookie.
    cookies = aiohttp.DummyCookieJar()
    return aiohttp.ClientSession(
        connector=connector, timeout=_TIMEOUT, headers=headers, cookie_jar=cookies, auto_decompress=False
    )


class Wire:
    """Requests to one endpoint and wherever it redirects to."""

    def __init__(self, transport: Transport, endpoint: Endpoint) -> None:
        self.endpoint = endpoint
        self._transport = transport
        self._tls = tls(endpoint, transport.settings.registry_certs)
        self.has_certificate = has_certificate(endpoint, transport.settings.registry_certs)

    async def plain(self, method: str, url: str, **options: Any) -> aiohttp.ClientResponse:
        """One request with its redirects; credentials stay with the host that they are for. `data` may be a function that begins a
        body, which each redirect needs anew. The caller closes the answer. Raises Unavailable."""
        target, data = URL(url, encoded=True), options.pop("data", None)
        reads = method in ("GET", "HEAD")
        options.setdefault("timeout", _PATIENT if method == "PUT" else _TIMEOUT)
        for _ in range(_HOPS):
            answer = await self._ask(method, target, data() if callable(data) else data, options)
            place = answer.headers.get("Location", "")
            if answer.status not in REDIRECTS or not place:
                return answer
            answer.release()
            if not reads and answer.status not in _KEEP_THE_BODY:
                raise Unavailable(
                    f"the registry at {target.origin()} redirects a {method} with status {answer.status}, so the content is not sent: "
                    "use the registry's final address"
                )
            before, target = target, target.join(URL(place, encoded=True))
            options.pop("params", None)
            if target.origin() != before.origin():
                options["headers"] = {k: v for k, v in options.get("headers", {}).items() if k != "Authorization"}
        raise Unavailable(f"the registry at {url} redirects more than {_HOPS} times")

    async def _ask(self, method: str, target: URL, data: Any, options: dict[str, Any]) -> aiohttp.ClientResponse:
        """Without following redirects. Raises Forbidden where it leads to what is not for the asker."""
        session = self._transport.session_for(self.endpoint, target)
        headers = {**options.get("headers", {}), **self._asker(target)}
        way: dict[str, Any] = {"ssl": self._security(target), "proxy": proxy(target), "allow_redirects": False}
        try:
            return await session.request(method, target, data=data, **{**options, "headers": headers}, **way)
        except aiohttp.ClientConnectorError as error:
            if isinstance(error.os_error, OwnAddress):
                raise Forbidden(f"registry {_host(target)} {error.os_error.strerror}") from None
            raise

    def _asker(self, target: URL) -> Mapping[str, str]:
        """The cluster's registry on this node shows a user of stacks what is his."""
        own = is_own(self.endpoint.host, self._transport.settings.registry) and _host(target) == self.endpoint.host
        return caller.headers() if own and caller.present().role == DEPLOY else {}

    def _security(self, target: URL) -> ssl.SSLContext | Literal[False]:
        host = _host(target)
        if self.endpoint.host in (host, host.removesuffix(":443")):
            return self._tls
        settings = self._transport.settings
        other = Endpoint(f"{target.scheme}://{host}", not is_insecure(host, settings.insecure_registries))
        return tls(other, settings.registry_certs)


def unreachable(host: str, error: Exception | None, settings: Settings) -> Unavailable:
    """Why a registry cannot be spoken to; where that is about TLS, what to do."""
    allow = f"shoald --insecure-registries {host}"
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        fault = getattr(error.certificate_error, "verify_message", "") or error.certificate_error
        return Unavailable(
            f"the certificate of registry {host} is not trusted ({fault}): copy the certificate of its CA to "
            f"{settings.registry_certs / host}/ca.crt, or allow the registry without one by {allow}"
        )
    if isinstance(error, aiohttp.ClientSSLError):
        return Unavailable(
            f"registry {host} does not answer over TLS ({error.os_error.strerror or error}): if it has no TLS, allow that by {allow}"
        )
    return Unavailable(f"registry {host} cannot be reached: {reason(error) if error else 'it does not answer'}")
