"""Launches Chromium and checks every dashboard page for script errors and requests to other hosts."""

import shlex
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

from playwright.sync_api import Browser, BrowserContext, ConsoleMessage, Page, Route, expect, sync_playwright

from tests.harness.machine import run

# The browser must contact only the dashboard's server.
CHROMIUM_FLAGS = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-sandbox",
]
PHONE = {"viewport": {"width": 360, "height": 740}, "is_mobile": True, "has_touch": True}

PageOpener = Callable[..., Page]


@contextmanager
def chromium(program: str = "chromium") -> Iterator[Browser]:
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which(program), args=CHROMIUM_FLAGS)
        yield browser
        browser.close()


def prepare_launcher(netns: str | Path, directory: Path) -> Path:
    """Return a script in `directory` that runs Chromium in a test's network namespace, and disable IPv6 there.

    `netns` is a name or a path. Chromium aborts its requests whenever an address changes, and a new link gets its link-local
    address after a few seconds.
    """
    nsenter = ("nsenter", f"--net={Path('/run/netns', netns)}")
    run(*nsenter, "sysctl", "--ignore", "net.ipv6.conf.all.disable_ipv6=1")

    launcher = directory / "chromium"
    launcher.write_text(f'#!/bin/sh\nexec {shlex.join(nsenter)} chromium "$@"\n')
    launcher.chmod(0o755)
    return launcher


def _collect_errors(context: BrowserContext, host: str, errors: list[str]) -> None:
    def on_console_message(message: ConsoleMessage) -> None:
        # The browser logs error responses and failed connections, but the page is expected to handle those.
        if message.type == "error" and not message.text.startswith(
            ("Failed to load resource", "WebSocket connection to")
        ):
            errors.append(message.text)

    context.on("console", on_console_message)
    context.on("weberror", lambda error: errors.append(str(error.error)))
    context.on("request", lambda request: errors.extend(_foreign_request_errors(request.url, host)))


def _foreign_request_errors(url: str, host: str) -> list[str]:
    parts = urlsplit(url)
    return [f"unexpected request to {url}"] if parts.scheme not in ("blob", "data") and parts.netloc != host else []


@contextmanager
def checked_pages(browser: Browser) -> Iterator[PageOpener]:
    """Yield a function that opens a URL in a fresh browser context.

    On exit, fail if any page contacted another host, violated the content security policy or threw an exception.
    """
    errors: list[str] = []
    contexts = []

    def visit(url: str, **options: object) -> Page:
        context = browser.new_context(**{"viewport": {"width": 1280, "height": 800}, **options})
        context.set_default_timeout(90_000)
        contexts.append(context)
        _collect_errors(context, urlsplit(url).netloc, errors)
        page = context.new_page()
        page.on("websocket", lambda socket: errors.extend(_foreign_request_errors(socket.url, urlsplit(url).netloc)))
        page.goto(url)
        return page

    yield visit
    for context in contexts:
        context.close()
    assert not errors, "\n".join(errors)


@contextmanager
def unanswered_requests(page: Page, url: str) -> Iterator[list[Route]]:
    """Hold the requests that match `url`, and abort them on exit, because Playwright leaks a task for each unhandled one."""
    held: list[Route] = []
    page.route(url, lambda route: held.append(route))
    try:
        yield held
    finally:
        page.route(url, lambda route: route.abort())  # takes precedence, so no further request is held
        for route in held:
            route.abort()


def navigate(page: Page, *parts: str) -> None:
    """Navigate to another dashboard page without reloading."""
    path = "/".join(parts)
    page.evaluate("hash => { location.hash = hash }", f"#/{path}")
    if path.startswith("stacks/"):  # a stack's page hides the section's tabs, so only the menu has a current link
        expect(page.locator("nav[aria-label=Stacks]")).to_have_count(0)
        current_link = page.locator("nav[aria-label=Pages] a[aria-current]")
    else:
        current_link = page.locator("nav:not([aria-label=Application]) a[aria-current=page]")
    expect(current_link).to_have_attribute("href", f"#/{path.partition('/')[0]}")
    expect(page.locator("h1")).to_be_visible()
