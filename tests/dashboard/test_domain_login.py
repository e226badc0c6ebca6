"""Tests signing in at the dashboard's domain, and what the browser keeps of it."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.dashboard.browser import CHROMIUM_FLAGS, PageOpener, checked_pages, prepare_launcher
from tests.dashboard.live_node import button, open_route, running_node, select_by_label
from tests.harness.daemon import Daemon
from tests.harness.dashboard_domain import DomainClient, dashboard_domain
from tests.harness.wait import until

USERS_PATH = "/shoal/v1/cluster/users"
RECORD_STORAGE_WRITES = """
window.storedValues = [];
const setItem = Storage.prototype.setItem;
Storage.prototype.setItem = function (key, value) { storedValues.push(value); setItem.call(this, key, value); };
"""


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with running_node() as (node, services):
        node.docker("swarm", "init", "--advertise-addr", node.address)
        services.create("web")
        services.until_running("web", 1)
        yield node


@pytest.fixture(scope="module")
def client(shoald: Daemon, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DomainClient]:
    with dashboard_domain(shoald, tmp_path_factory.mktemp("domain")) as domain_client:
        yield domain_client


@pytest.fixture
def visit(browser: Browser, shoald: Daemon, client: DomainClient, tmp_path: Path) -> Iterator[PageOpener]:
    launcher = prepare_launcher(shoald.outside, tmp_path)
    outside = browser.browser_type.launch(executable_path=launcher, args=[*CHROMIUM_FLAGS, *client.browser_arguments])
    with closing(outside), checked_pages(outside) as opener:
        yield opener


@pytest.fixture
def token(shoald: Daemon) -> Iterator[str]:
    yield shoald.call_api(USERS_PATH, "POST", body={"Name": "ann", "Role": "admin"})["Token"]
    for user in shoald.call_api(USERS_PATH):
        shoald.call_api(f"{USERS_PATH}/{user['ID']}?force=1", "DELETE")


def log_in(page: Page, token: str) -> None:
    page.get_by_label("Access token").fill(token)
    button(page, "Log in").click()
    expect(page.locator("nav").first).to_be_attached()


def count_sessions(shoald: Daemon) -> int:
    return sum(each["Kind"] == "dashboard" for each in shoald.call_api(f"{USERS_PATH}/ann/tokens"))


def test_sign_in_applies_to_all_tabs_until_logout(
    visit: PageOpener, shoald: Daemon, client: DomainClient, token: str
) -> None:
    page = visit(client.url)
    waiting = page.context.new_page()
    waiting.goto(client.url)
    expect(waiting.get_by_label("Access token")).to_be_visible()
    urls = []
    page.on("request", lambda request: urls.append(request.url))
    page.evaluate(f"() => {{ {RECORD_STORAGE_WRITES} }}")
    log_in(page, token)
    expect(button(waiting, "Log out ann")).to_be_visible()
    assert page.evaluate("storedValues")
    assert token not in str([page.evaluate("storedValues"), urls, page.content()])
    assert page.context.cookies() == []

    restarted = visit(f"{client.url}/dashboard/#/terminal", storage_state=page.context.storage_state())
    select_by_label(restarted, "Service", "web")
    button(restarted, "Open").click()
    expect(restarted.locator(".xterm-rows")).to_contain_text("/ #")
    assert count_sessions(shoald) == 1

    button(page, "Log out ann").click()
    for tab in (page, waiting, restarted):
        expect(tab.get_by_label("Access token")).to_be_visible()
        assert "shoal_" not in tab.evaluate("JSON.stringify([localStorage, sessionStorage])")
    assert count_sessions(shoald) == 0


def test_unavailable_manager_does_not_sign_the_user_out(
    visit: PageOpener, shoald: Daemon, client: DomainClient, token: str
) -> None:
    page = visit(client.url)
    log_in(page, token)
    expect(page.get_by_text("1 node")).to_be_visible()  # before the first snapshot, the banner has another text
    shoald.stop()
    banner = page.get_by_role("alert").get_by_text("Connection lost.")
    expect(banner).to_be_visible()
    shoald.start()
    expect(banner).to_be_hidden()

    page.route("**/dashboard/session", lambda route: route.fulfill(status=503, json={"message": "no quorum"}))
    page.reload()
    expect(button(page, "Retry")).to_be_visible()
    page.unroute("**/dashboard/session")
    button(page, "Retry").click()
    expect(button(page, "Log out ann")).to_be_visible()

    # The page also checks its session in the background.
    page.route(
        "**/dashboard/session", lambda route: route.abort() if route.request.method == "DELETE" else route.fallback()
    )
    button(page, "Log out ann").click()
    expect(page.get_by_role("alert")).to_contain_text("the cluster did not confirm")
    assert "shoal_" not in page.evaluate("JSON.stringify(localStorage)")


def test_new_user_gets_the_url_and_the_token_without_remote_access(
    visit: PageOpener, client: DomainClient, token: str
) -> None:
    page = visit(client.url)
    log_in(page, token)
    open_route(page, "users")
    button(page, "Add user").click()
    page.get_by_role("dialog").get_by_label("Name").fill("bob")
    page.get_by_label("Role").select_option("view")
    button(page, "Create user").click()
    expect(page.get_by_role("dialog")).to_contain_text("bob can open this URL")
    expect(page.get_by_role("dialog")).to_contain_text("For the command line, a manager must also listen")
    url, new_token = page.get_by_role("dialog").locator("pre").all_inner_texts()

    teammate = visit(url)
    log_in(teammate, new_token)
    expect(button(teammate, "Log out bob")).to_be_visible()


def test_admin_keeps_the_replacement_of_their_own_token(
    visit: PageOpener, shoald: Daemon, client: DomainClient, token: str
) -> None:
    page = visit(client.url)
    log_in(page, token)
    open_route(page, "users")
    button(page, "Replace token of ann").click()
    expect(page.get_by_role("dialog")).to_contain_text("You are signed in as ann.")
    button(page, "Replace token").click()
    expect(page.locator("main.login")).to_contain_text("Your session has ended.")
    new_token = page.get_by_role("dialog").locator("pre").inner_text()
    button(page, "I have saved the token").click()

    log_in(page, new_token)
    until(lambda: count_sessions(shoald) == 1, "the new token has a session")
    expect(button(page, "Log out ann")).to_be_visible()


def test_another_tab_that_forgets_the_session_first_does_not_lose_the_new_token(
    visit: PageOpener, client: DomainClient, token: str
) -> None:
    page = visit(client.url)
    log_in(page, token)
    other = page.context.new_page()
    other.goto(client.url)
    expect(button(other, "Log out ann")).to_be_visible()
    open_route(page, "users")
    page.route("**/dashboard/session", lambda route: route.abort())  # so only the other tab notices the end
    button(page, "Replace token of ann").click()
    button(page, "Replace token").click()

    expect(other.get_by_label("Access token")).to_be_visible()
    expect(page.locator("main.login").get_by_role("dialog")).to_contain_text("This token is shown only once.")
