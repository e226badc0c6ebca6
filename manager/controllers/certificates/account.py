"""ACME types that can be imported without the client libraries. Those are large, and most clusters never need them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from datetime import datetime
from typing import NamedTuple, TypeVar, TypeVarTuple

from msgspec import Struct

from common.aio.daemon_thread import run_in_daemon_thread
from common.aio.duties import report_progress, track_thread
from common.errors import Unavailable

T = TypeVar("T")
Args = TypeVarTuple("Args")


class AcmeError(Unavailable):
    """An ACME operation failed.

    `failed_names` are the hostnames that caused it. `is_hostname_rejected` means that the CA refuses a hostname, even if it does not
    identify which. `failed_challenge` is the type of the challenge that failed. `problem_type` is from RFC 8555, 6.7.
    """

    def __init__(
        self,
        text: str,
        failed_names: Sequence[str] = (),
        retry_after: datetime | None = None,
        *,
        is_hostname_rejected: bool = False,
        failed_challenge: str = "",
        problem_type: str = "",
    ) -> None:
        super().__init__(text)
        self.failed_names = failed_names
        self.retry_after = retry_after
        self.is_hostname_rejected = is_hostname_rejected
        self.failed_challenge = failed_challenge
        self.problem_type = problem_type


class AcmeUnreachableError(AcmeError):
    """A request got no valid response, so a pending order can still be completed."""


class AcmeProcessingError(AcmeError):
    """The CA has validated the order, and is still issuing its certificate. A new order would wait from the start."""


class DnsChallenge(NamedTuple):
    """Holds the TXT record that the CA expects for a hostname. `allows_http` means that it also offers HTTP-01."""

    hostname: str
    name: str
    value: str
    allows_http: bool


class AcmeAccount(Struct, frozen=True):
    """An ACME account. `key` is PEM. `roots` verify the CA's own server in addition to the system's trust store."""

    directory: str
    key: bytes
    url: str = ""
    roots: str = ""


async def call_blocking(function: Callable[[*Args], T], *args: *Args) -> T:
    """Call the CA or a DNS provider in a new thread. Calls can block for minutes, which would exhaust the event loop's shared pool."""
    call = track_thread(run_in_daemon_thread(lambda: function(*args), "ACME"))
    try:
        return await asyncio.wrap_future(call)
    finally:
        report_progress()
