"""ACME types that can be imported without the client libraries. Those are large, and most clusters never need them."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime

from msgspec import Struct

from common.errors import Unavailable

TxtRecord = tuple[str, str]  # (name, value)
RecordPublisher = Callable[
    [Sequence[TxtRecord]], Mapping[TxtRecord, str]
]  # returns the error of each unpublished record


class AcmeError(Unavailable):
    """An ACME operation failed.

    `failed_names` are the hostnames that caused it. `is_hostname_rejected` means that the CA refuses a hostname, even if it does not
    identify which.
    """

    def __init__(
        self,
        text: str,
        failed_names: Sequence[str] = (),
        retry_after: datetime | None = None,
        *,
        is_hostname_rejected: bool = False,
    ) -> None:
        super().__init__(text)
        self.failed_names, self.retry_after, self.is_hostname_rejected = failed_names, retry_after, is_hostname_rejected


class AccountDeactivatedError(AcmeError):
    """The CA no longer accepts the account's key (RFC 8555, 7.3.6)."""


class AcmeAccount(Struct, frozen=True):
    """An ACME account. `key` is PEM. `roots` verify the CA's own server in addition to the system's trust store."""

    directory: str
    key: bytes
    url: str = ""
    roots: str = ""
