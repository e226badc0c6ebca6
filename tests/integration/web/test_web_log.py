"""Tests the proxy's access log with the real HAProxy."""

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from common.model import WebRoute
from tests.harness.wait import eventually
from tests.harness.webproxy import LOOPBACK_ADDRESS, proxy_testbed, service
from worker.proxy.version import check_haproxy_version

pytestmark = pytest.mark.debian_haproxy

SHOP_URL = "https://shop.example.com"


async def wait_for_log_lines(file: Path, count: int) -> list[dict[str, Any]]:
    await eventually(lambda: file.exists() and file.read_bytes().count(b"\n") >= count)
    return [json.loads(line) for line in file.read_bytes().decode().split("\n")[:-1]]


def key_fields(line: dict[str, Any]) -> tuple[Any, ...]:
    return tuple(line[key] for key in ("method", "host", "path", "status", "service", "task"))


async def send_raw_request(path: bytes, host: bytes) -> None:
    """Send a GET request with exactly these path and Host bytes."""
    reader, writer = await asyncio.open_connection(LOOPBACK_ADDRESS, 80)
    writer.write(b"GET %b HTTP/1.1\r\nHost: %b\r\nConnection: close\r\n\r\n" % (path, host))
    await reader.read()
    writer.close()


async def test_each_request_logs_one_json_line_without_secrets(tmp_path: Path) -> None:
    file = tmp_path / "logs" / "web.log"
    async with proxy_testbed(tmp_path, log=file) as testbed:
        await testbed.set_services(service("s1", WebRoute(host="shop.example.com")))
        secrets = ("-H", "Cookie: a=secret", "-u", "anna:secret", "-H", 'X-Any: "\\secret')
        await testbed.get(f'{SHOP_URL}/a"b\\%0a%22{{}}?token=secret', *secrets, "-gX", "PURGE")
        await testbed.get("http://shop.example.com/%c3%a9%ff")
        await send_raw_request(b"/", 'sh"o\\p é'.encode() + b"\xff")
        await send_raw_request(b"/\xc3\xa9\xff", b"shop.example.com")
        await wait_for_log_lines(file, 4)
        testbed.restart()
        await testbed.get(f"{SHOP_URL}/{'x' * 5000}", "--http1.1")
        await testbed.set_services(service("s1", WebRoute(host="shop.example.com")))
        lines = await wait_for_log_lines(file, 5)
    rejected = ("", "", "", 400, "", "")
    accepts_any_host = await check_haproxy_version() < (3, 0)
    assert [key_fields(line) for line in lines] == [
        ("PURGE", "shop.example.com", '/a"b\\%0a%22{}', 404, "s1", "127.0.1.1"),
        ("GET", "shop.example.com", "/%c3%a9%ff", 308, "s1", ""),
        ("GET", 'sh"o\\p é\\xff', "/", 404, "", "") if accepts_any_host else rejected,
        rejected,  # HAProxy rejects this path
        ("GET", "shop.example.com", f"/{'x' * 1999}", 200, "s1", "127.0.1.1"),
    ]
    assert b"secret" not in file.read_bytes()
    assert {line["client"] for line in lines} == {LOOPBACK_ADDRESS}
    assert all(line["bytes"] > 0 for line in lines if line["method"])
    assert all(0 <= line["seconds"] < 20 and line["time"].endswith("Z") for line in lines)
