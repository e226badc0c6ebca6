"""Checks that HTTP clients come from the two factories, so that all of them get the same TLS, proxy and timeout behavior."""

import re
from collections.abc import Iterator
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
PACKAGES = ("cli", "common", "manager", "shoal", "worker")
FACTORIES = ("common/net/outbound.py", "common/net/internal_http.py")


def find_in_sources(pattern: str) -> Iterator[str]:
    """Yield the path of each source file that matches the regular expression."""
    for package in PACKAGES:
        for file in (REPOSITORY / package).rglob("*.py"):
            if re.search(pattern, file.read_text()):
                yield str(file.relative_to(REPOSITORY))


def test_only_the_factories_create_http_clients() -> None:
    pattern = r"\b(ClientSession|aiohttp\.request|urlopen|build_opener|requests\.(Session|request|get|post|put))\("
    assert sorted(find_in_sources(pattern)) == sorted(FACTORIES), (
        "use create_outbound_session, outbound_request or create_internal_session"
    )


def test_no_request_uses_the_total_timeout_of_aiohttp() -> None:
    assert [*find_in_sources(r"ClientTimeout\((?!\s*(total=None|sock_))")] == [], (
        "it can turn a task's cancellation into TimeoutError: use asyncio.timeout"
    )
