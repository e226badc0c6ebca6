"""Opens the dashboard of a real node the way a user does."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from playwright.sync_api import Browser, Locator, Page, expect

from tests.dashboard.browser import checked_pages
from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.services import Services

DESKTOP, PHONE = {"width": 1280, "height": 800}, {"width": 360, "height": 740}
XSS_PAYLOAD = "<b>bold</b><img src=x onerror=window.broken=1><script>window.broken=2</script>"


@contextmanager
def running_node(*flags: str) -> Iterator[tuple[Daemon, Services]]:
    """Start a daemon with the busybox image loaded."""
    with daemon(*flags) as shoald:
        shoald.docker("load", "-i", str(busybox_archive()))
        services = Services(shoald)
        yield shoald, services
        services.close()


@contextmanager
def dashboard_url(daemon_url: str, prefix: tuple[str, ...] = ()) -> Iterator[str]:
    """Run `shoal dashboard` and yield its single-use URL. `prefix` is a command that enters a network namespace."""
    command = [*prefix, sys.executable, "-m", "shoal", "-H", daemon_url, "dashboard", "--no-browser"]
    environment = {**os.environ, "PYTHONUNBUFFERED": "1"}
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, cwd=REPO, env=environment)
    assert process.stdout is not None
    with process.stdout:
        try:
            yield next(line.strip() for line in process.stdout if "ticket=" in line)
        finally:
            process.terminate()
            process.wait(30)


@contextmanager
def open_dashboard(browser: Browser, shoald: Daemon) -> Iterator[Page]:
    """Open the dashboard. On exit, assert that no user-supplied markup was executed."""
    with dashboard_url(shoald.url) as url, checked_pages(browser) as visit:
        page = visit(url, viewport=DESKTOP, permissions=["clipboard-read", "clipboard-write"])
        expect(page.locator("main h1")).to_be_visible()
        yield page
        assert not page.evaluate("() => window.broken")


def open_route(page: Page, route: str, *, fresh: bool = False) -> None:
    """Navigate to the route `#/route`. With `fresh`, reload to discard the page's state."""
    page.evaluate("hash => { location.hash = hash }", f"#/{route}")
    if fresh:
        page.reload()
    expect(page.locator("main h1")).to_be_visible()


def select_by_label(page: Page, label: str, option: str) -> None:
    page.get_by_label(label, exact=True).select_option(label=option)


def button(page: Page, name: str) -> Locator:
    return page.get_by_role("button", name=name, exact=True)


def consent_checkbox(page: Page | Locator) -> Locator:
    return page.get_by_label("Go ahead anyway")
