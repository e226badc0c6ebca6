"""What is known of the authority without asking it. `authority` does that: its libraries are large, and most clusters never need them."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

from msgspec import Struct

from common.errors import Unavailable

TxtRecord = tuple[str, str]  # name and value of a TXT record in DNS


class AcmeError(Unavailable):
    """With what the authority said. `names` could not be proved; nothing is to be asked before `until`."""

    def __init__(self, text: str, names: Sequence[str] = (), until: datetime | None = None) -> None:
        super().__init__(text)
        self.failed_names, self.retry_after = names, until


class AcmeAccount(Struct, frozen=True):
    """`key`: PEM. `roots`: certificates of the authority's own server, where no browser knows them."""

    directory: str
    key: bytes
    url: str = ""
    roots: str = ""
