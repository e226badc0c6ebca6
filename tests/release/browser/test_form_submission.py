"""Tests that Chromium does not repeat a form submission whose task dies behind the real HAProxy."""

import asyncio
import shutil
from pathlib import Path

import pytest
from playwright.async_api import async_playwright

from common.model import WebRoute
from tests.dashboard.browser import CHROMIUM_FLAGS
from tests.harness.failing_task import CLOSED, HOST, TASK_ADDRESS, FailingTask, logged_errors, route_to_task
from tests.harness.machine import run
from tests.harness.wait import eventually
from tests.harness.webproxy import LOOPBACK_ADDRESS, PORT, proxy_testbed


def has_link_local_address() -> bool:
    return bool(run("ip", "-6", "addr", "show", "dev", "eth0", "scope", "link", "-tentative"))


async def submit_form(*extra_flags: str) -> int:
    # Chromium aborts its requests if an address appears, as this one does after duplicate address detection.
    await eventually(has_link_local_address, "the host has its link-local address")

    flags = [*CHROMIUM_FLAGS, "--no-proxy-server", f"--host-resolver-rules=MAP * {LOOPBACK_ADDRESS}", *extra_flags]
    async with (
        async_playwright() as playwright,
        await playwright.chromium.launch(executable_path=shutil.which("chromium"), args=flags) as browser,
    ):
        page = await browser.new_page(ignore_https_errors=True)
        await page.goto(f"https://{HOST}/")
        await page.set_content('<form method="post" action="/order"><button name="item" value="1">Buy</button></form>')
        async with page.expect_response("**/order") as response:
            await page.click("button")
        return (await response.value).status


@pytest.mark.parametrize("flags", [[], ["--disable-http2"]], ids=["http2", "http1.1"])
async def test_form_is_submitted_once_if_its_task_dies(tmp_path: Path, flags: list[str]) -> None:
    task = FailingTask()
    async with proxy_testbed(tmp_path) as testbed, await asyncio.start_server(task.serve, TASK_ADDRESS, PORT):
        await route_to_task(testbed, WebRoute(host=HOST))
        assert await submit_form(*flags) == 502
        assert task.paths.count("/order") == 1
        assert (502, CLOSED) in await logged_errors(testbed, 1)
