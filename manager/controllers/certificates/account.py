"""ACME types that can be imported without the client libraries. Those are large, and most clusters never need them."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

from msgspec import Struct

from common.errors import Unavailable

TxtRecord = tuple[str, str]  # (name, value)


class AcmeError(Unavailable):
    """An ACME operation failed. `failed_names` are the hostnames that failed validation."""

    def __init__(self, text: str, failed_names: Sequence[str] = (), retry_after: datetime | None = None) -> None:
        super().__init__(text)
        self.failed_names, self.retry_after = failed_names, retry_after


class AcmeAccount(Struct, frozen=True):
    """An ACME account. `key` is PEM. `roots` verify the CA's own server if it is not publicly trusted."""

    directory: str
    key: bytes
    url: str = ""
    roots: str = ""
