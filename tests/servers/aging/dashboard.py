"""Opens every page of the dashboard in Chromium, and looks for script errors and internal errors."""

import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from playwright.sync_api import Browser, Page, Response

from examples.lab.host import REPO, Host
from examples.lab.processes import load_factor
from tests.dashboard.browser import checked_pages, chromium
from tests.harness import warm
from tests.servers.aging.commands import cli_command, cli_environment
from tests.servers.aging.site import CheckFailed, Site

PAGE_TIMEOUT = 30  # seconds, on an idle machine
# A transparent page is laid out, but not painted, which saves CPU.
_PREPARE_PAGE = """() => {
    document.documentElement.style.opacity = 0
    window.unanswered = new Set()
    const send = window.fetch
    window.fetch = (...request) => {
        const response = send(...request)
        unanswered.add(response)
        return response.finally(() => unanswered.delete(response))
    }
}"""
# This waits inside the page, because polling through Playwright costs more than the page does. It returns null on a timeout.
_LOAD_PAGE = """([address, timeout]) => {
    const sleep = milliseconds => new Promise(resolve => setTimeout(resolve, milliseconds, null))
    const nextFrame = () => new Promise(resolve => requestAnimationFrame(() => setTimeout(resolve)))
    const isRendered = () => document.querySelector("main h1") && !document.querySelector("main [aria-busy=true]")
    const load = async () => {
        location.hash = address
        await nextFrame()
        while (unanswered.size || location.hash != address || !isRendered()) {
            await Promise.allSettled([...unanswered, sleep(50)])
            await nextFrame()
        }
        const links = [...document.querySelectorAll("main a[href^='#/']")].map(link => link.getAttribute("href"))
        return {text: document.querySelector("main").innerText, links}
    }
    return Promise.race([load(), sleep(timeout * 1000)])
}"""
_ALWAYS_OPENED = ("stacks", "volumes")  # of other kinds of objects, each pass opens one


@contextmanager
def lab_browser(site: Site) -> Iterator[Browser]:
    """Run Chromium on the lab's bridge, where `shoal dashboard` listens."""
    assert (REPO / "dashboard/dist/index.html").exists(), "the dashboard is not built: run `make dashboard`"
    program = shutil.which("chromium-headless-shell") or shutil.which("chromium")  # the shell needs far less CPU
    assert program, "Chromium is missing: run `packaging/setup browser`"
    with _executable_script(f'exec {shlex.join(site.outside(program))} "$@"') as script, chromium(script) as browser:
        yield browser


@contextmanager
def _executable_script(text: str) -> Iterator[str]:
    with TemporaryDirectory(dir="/var/tmp") as directory:
        script = Path(directory, "chromium")
        script.write_text(f"#!/bin/sh\n{text}\n")
        script.chmod(0o755)
        yield str(script)


@contextmanager
def _dashboard_url(site: Site, manager: Host) -> Iterator[str]:
    command = cli_command(site, manager, "dashboard", "--no-browser")
    with warm.Popen(command, env=cli_environment(site), stdout=subprocess.PIPE, text=True) as process:
        try:
            url = next((line.strip() for line in process.stdout if "ticket=" in line), None)
            if url is None:
                raise CheckFailed("`shoal dashboard` exited without printing its URL")
            yield url
        finally:
            process.terminate()


def list_menu_pages() -> list[str]:
    paths = re.findall(r'\bpath: "([^"]*)"', (REPO / "dashboard/src/pages.ts").read_text())
    return [f"#/{path}" for path in paths]


def _select_object_pages(links: list[str], turn: int) -> list[str]:
    """Select among a page's links to single objects, such as `#/services/ID` and `#/stacks/NAME/TAB`."""
    by_kind: dict[str, list[str]] = {}
    for link in sorted(set(links)):
        if match := re.fullmatch(r"#/(\w+)/[^?]+", link):
            by_kind.setdefault(match[1], []).append(link)

    selected = []
    for kind, pages in by_kind.items():
        selected += pages if kind in _ALWAYS_OPENED else [pages[turn % len(pages)]]
    return selected


class _PageLoader:
    def __init__(self, page: Page) -> None:
        self.errors: list[str] = []
        self._page = page
        page.on("response", self._record_response)
        page.evaluate(_PREPARE_PAGE)

    def _record_response(self, response: Response) -> None:
        if response.status == 500:
            self.errors.append(f"{response.request.method} {response.url} returned 500")

    def load(self, address: str) -> list[str]:
        """Open a page, wait for the responses to its requests, and return its links."""
        content = self._page.evaluate(_LOAD_PAGE, [address, PAGE_TIMEOUT * load_factor()])
        if content is None:
            raise CheckFailed(f"{address} does not finish loading")
        if "internal error" in content["text"]:
            self.errors.append(f"{address} shows:\n{content['text']}")
        return content["links"]


def check_dashboard(site: Site, browser: Browser, manager: Host, turn: int) -> int:
    """Return the number of pages that loaded. Raises AssertionError."""
    with _dashboard_url(site, manager) as url, checked_pages(browser) as visit:
        page = visit(url, reduced_motion="reduce")
        page.locator("main h1").wait_for()
        loader = _PageLoader(page)

        menu_pages = list_menu_pages()
        links = [link for address in menu_pages for link in loader.load(address)]
        object_pages = _select_object_pages(links, turn)
        links = [link for address in object_pages for link in loader.load(address)]
        tabs = sorted({link for link in links if re.fullmatch(r"#/stacks/[^/?]+/\w+", link)}.difference(object_pages))
        for address in tabs:
            loader.load(address)

    if loader.errors:
        raise CheckFailed("\n".join(loader.errors))
    return len(menu_pages) + len(object_pages) + len(tabs)
