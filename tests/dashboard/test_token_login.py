"""Tests token login to `shoald --dashboard`. The token must not be in a cookie, which would reach the host's other ports."""

from contextlib import closing
from pathlib import Path

from playwright.sync_api import Browser, expect

from tests.dashboard.browser import CHROMIUM_FLAGS, checked_pages, prepare_launcher
from tests.dashboard.live_node import button, running_node, select_by_label


def test_token_is_scoped_to_its_browser_tab(browser: Browser, tmp_path: Path) -> None:
    with running_node() as (shoald, services):
        shoald.docker("swarm", "init", "--advertise-addr", shoald.address)
        shoald.stop()
        shoald.flags = ("--hosts", shoald.url, "--hosts", "tcp://0.0.0.0:2376", "--dashboard")
        shoald.start()
        services.create("web")
        services.until_running("web", 1)
        token = shoald.shoal("user", "create", "ann", "--role", "admin", "--token").stdout.strip()
        # Chromium aborts its requests whenever an interface changes, as those in the node's namespace do.
        launcher = prepare_launcher(shoald.outside, tmp_path)
        host = f"https://{shoald.address}:2376"
        url = f"{host}/dashboard/"
        node_browser = browser.browser_type.launch(executable_path=launcher, args=CHROMIUM_FLAGS)
        with closing(node_browser), checked_pages(node_browser) as visit:
            page = visit(url, ignore_https_errors=True)
            field = page.get_by_label("Access token")
            expect(field).to_be_focused()
            for text, expected in (("wrong ä", "the token is invalid or has expired"), (token, "1 node, 1 service")):
                field.fill(text)
                page.keyboard.press("Enter")
                expect(page.get_by_text(expected)).to_be_visible()
            shoald.stop()
            banner = page.get_by_role("alert").get_by_text("Connection lost.")
            expect(banner).to_be_visible()
            shoald.start()
            expect(banner).to_be_hidden()
            page.goto(f"{url}#/terminal")
            page.reload()
            select_by_label(page, "Service", "web")
            button(page, "Open").click()
            expect(page.locator(".xterm-rows")).to_contain_text("/ #")
            assert page.context.cookies() == []
            other = page.context.new_page()
            other.goto(url)
            expect(other.get_by_label("Access token")).to_be_visible()
            with page.expect_event("load"):  # logging out reloads the page
                button(page, "Log out ann").click()
            expect(field).to_be_visible()
            assert page.evaluate("sessionStorage.length + localStorage.length") == 0
