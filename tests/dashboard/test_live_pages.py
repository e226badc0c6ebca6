"""Tests on two nodes that open pages follow outages, crashes and what other users do, and show each role only its share."""

import re
from contextlib import suppress

import pytest
from playwright.sync_api import Locator, Page, expect

from examples.lab.layout import LabError
from tests.dashboard.live_node import button, open_route, select_by_label
from tests.dashboard.two_nodes import USERS_PATH, SignIn, TwoNodes, sleeper

CLUSTER = "/shoal/v1/cluster"
API_KEY = "key-7c1d90e2b4"


def store_variables(two_nodes: TwoNodes, stack: str, **values: str) -> None:
    two_nodes.call_api(f"{CLUSTER}/stacks/{stack}/variables", "POST", body={"Set": values})


def find_row(page: Page, text: str) -> Locator:
    return page.get_by_role("row").filter(has_text=text)


def read_page(page: Page, route: str, loaded_text: str) -> str:
    """Return the page's markup, which includes its tooltips, once it shows `loaded_text`."""
    open_route(page, route)
    expect(page.locator("main")).to_contain_text(loaded_text)
    return page.content()


@pytest.fixture(scope="module")
def shop(two_nodes: TwoNodes) -> str:
    """Deploy a stack whose service on the worker has a stored value in a label, and return the service's ID."""
    store_variables(two_nodes, "shop", API_KEY=API_KEY)
    web = sleeper("worker1", labels={"api.key": "${API_KEY}"}, restart="always")
    two_nodes.deploy("shop", {"services": {"web": web}}, "--wait")
    return two_nodes.call_api("/services/shop_web")["ID"]


def test_pages_follow_another_users_changes(two_nodes: TwoNodes, shop: str, sign_in: SignIn) -> None:
    alice = sign_in("alice", route="users")
    bob = sign_in("bob", route="users", is_phone=True)
    expect(button(bob, "Edit alice")).to_be_visible()
    two_nodes.set_user("erin", "view")
    for page in (alice, bob):
        expect(button(page, "Edit erin")).to_be_visible()

    for page in (alice, bob):
        open_route(page, "stacks/shop/variables")
    expect(bob.locator("main")).to_contain_text("API_KEY")
    button(alice, "Add").click()
    alice.get_by_role("dialog").get_by_label("Name", exact=True).fill("THEME")
    alice.get_by_role("dialog").get_by_label("New value").fill("dark")
    alice.get_by_role("dialog").locator("button.primary").click()
    expect(bob.get_by_role("listitem").filter(has_text="THEME")).to_contain_text("by alice")

    for page in (alice, bob):
        open_route(page, "notify")
    expect(bob.locator("main")).to_contain_text("No notification receivers")
    button(alice, "Add").click()
    alice.get_by_role("dialog").get_by_label("Name", exact=True).fill("team-chat")
    alice.get_by_role("dialog").get_by_label("URL", exact=True).fill("http://127.0.0.1:9/hook")
    alice.get_by_role("dialog").locator("button.primary").click()
    expect(bob.locator("main")).to_contain_text("team-chat")
    button(bob, "Remove").click()
    button(bob.get_by_role("dialog"), "Remove").click()
    expect(alice.locator("main")).to_contain_text("No notification receivers")


def test_changed_role_discards_buttons_and_values_without_a_reload(shop: str, sign_in: SignIn) -> None:
    bob = sign_in("bob", route=f"terminal?service={shop}")
    button(bob, "Open").click()
    expect(bob.locator(".xterm-rows")).to_contain_text("/ #")
    open_route(bob, "stacks/shop/variables")
    button(bob, "Show API_KEY").click()
    expect(bob.locator("main")).to_contain_text(API_KEY)
    expect(bob.get_by_role("group", name="Signed in as")).to_have_text("bobadmin")
    button(bob, "Remove").click()
    expect(bob.get_by_role("dialog")).to_be_visible()
    bob.evaluate("window.isSameDocument = true")

    alice = sign_in("alice", route="users")
    button(alice, "Edit bob").click()
    select_by_label(alice, "Role", "view")
    button(alice, "Save").click()

    expect(bob.get_by_role("group", name="Signed in as")).to_have_text("bobview")
    expect(bob.get_by_role("list", name="Variables")).to_contain_text("API_KEY")
    expect(bob.get_by_role("dialog")).to_have_count(0)
    expect(bob.locator("main").get_by_role("button")).to_have_count(0)
    assert API_KEY not in bob.content()
    open_route(bob, "terminal")
    expect(bob.locator(".xterm-rows")).to_have_count(0)
    assert bob.evaluate("window.isSameDocument")


@pytest.mark.parametrize("end", ["removal", "metrics role"])
def test_page_sends_nothing_after_its_session_has_ended(two_nodes: TwoNodes, sign_in: SignIn, end: str) -> None:
    carol = sign_in("carol", role="view")
    carol.clock.install()
    carol.reload()
    expect(carol.locator(".overview-card").first).to_be_visible()  # it has opened the stream of usage
    with carol.expect_response("**/shoal/v1/sign-in"):  # the login form's only request
        if end == "removal":
            two_nodes.call_api(f"{USERS_PATH}/carol", "DELETE")
        else:
            two_nodes.set_user("carol", "metrics")
    expect(carol.get_by_role("alert")).to_contain_text(re.compile("session has ended|not allowed to open"))

    requests: list[str] = []
    carol.on("request", lambda request: requests.append(request.url))
    carol.clock.run_for(120_000)
    with carol.expect_response("**/icon.svg?last"):
        carol.evaluate("void fetch('icon.svg?last')")
    assert len(requests) == 1, requests


def test_errors_name_the_forms_fields(sign_in: SignIn) -> None:
    alice = sign_in("alice", route="users", is_phone=True)
    button(alice, "Add user").click()
    alice.get_by_label("Name", exact=True).fill("dave")
    button(alice, "Create user").click()
    expect(alice.get_by_role("dialog")).to_contain_text("requires at least one stack: set “Stacks”")


def test_terminal_keeps_quoted_words_and_shows_the_active_tab(shop: str, sign_in: SignIn) -> None:
    bob = sign_in("bob", role="deploy", stacks=["shop"], route=f"terminal?service={shop}", is_phone=True)
    select_by_label(bob, "Shell", "Custom command…")
    bob.get_by_label("Command", exact=True).fill("sh -c 'echo")
    button(bob, "Open").click()
    expect(bob.get_by_text("the closing ' is missing")).to_be_visible()
    button(bob, "Dismiss").click()

    for number in range(3):
        bob.get_by_label("Command", exact=True).fill(f"sh -c 'echo $((40 + {number})) words; exec sh'")
        button(bob, "Open").click()
        expect(bob.locator(".xterm-rows")).to_contain_text(f"{40 + number} words")
    expect(bob.locator(".terminal-tabs [aria-current]")).to_be_in_viewport(ratio=1)


def test_crash_leads_to_its_log_line_and_shows_no_stored_value(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    store_variables(two_nodes, "wiki", DB_URL=f"postgres://wiki:{API_KEY}@db/wiki")
    command = ["sh", "-c", "echo cannot reach $$DB_URL; exit 3"]
    app = sleeper("worker1", command=command, environment={"DB_URL": "${DB_URL}"})
    retrying = app | {"deploy": {"restart_policy": {"condition": "any", "delay": "1h"}}}
    with suppress(LabError):  # the command reports a crash that is fast enough
        two_nodes.deploy("wiki", {"services": {"app": app, "feed": retrying}})
    service = two_nodes.call_api("/services/wiki_feed")["ID"]

    alice = sign_in("alice")
    bob = sign_in("bob", role="view", is_phone=True)
    for page in (alice, bob):
        for route in ("", "stacks/wiki", "stacks/wiki/deploys", f"services/{service}"):
            assert API_KEY not in read_page(page, route, "exit 3"), route

    open_route(bob, "")
    bob.get_by_role("region", name="Recent deploys").get_by_role("link", name="Show the log").click()
    expect(bob.locator(".logs-line")).to_contain_text(["cannot reach"])

    expect(find_row(alice, "wiki_feed.1").first).to_contain_text("restarting")
    alice.get_by_role("link", name="Logs of wiki_feed.1").click()
    expect(alice.locator(".logs-line")).to_contain_text(["cannot reach"])
    two_nodes.call_api(f"{CLUSTER}/stacks/wiki", "DELETE")


def test_viewer_can_neither_repair_nor_read_values(two_nodes: TwoNodes, shop: str, sign_in: SignIn) -> None:
    two_nodes.manager.docker("config", "create", "motd", "-", stdin="welcome")
    alice = sign_in("alice", route="network")
    bob = sign_in("bob", role="view", route="network")
    for page in (alice, bob):
        expect(page.locator("main")).to_contain_text("Checked 2 nodes")
    expect(button(alice, "Repair")).to_be_visible()

    pages = {
        "network": "Checked",
        f"services/{shop}": "api.key",
        "configs": "motd",
        "images": "Images",
        "events": "shop",
    }
    for route, loaded_text in pages.items():
        assert API_KEY not in read_page(bob, route, loaded_text), route
        expect(bob.get_by_role("button", name=re.compile("^(Repair|Prune|Remove|Show motd)"))).to_have_count(0)

    as_bob = ("curl", "-skm30", "--noproxy", "*", "-H", f"Authorization: Bearer {two_nodes.tokens['bob']}")
    assert "is not allowed" in two_nodes.lab.outside(*as_bob, "-d{}", f"{two_nodes.origin}/shoal/v1/repair")
    for path in ("/services", "/tasks", "/shoal/v1/containers"):
        response = two_nodes.lab.outside(*as_bob, two_nodes.origin + path)
        assert "api.key" in response, path
        assert API_KEY not in response, path


def test_only_admin_needs_consent_to_remove_themselves(sign_in: SignIn) -> None:
    alice = sign_in("alice", route="users")
    sign_in("bob", role="view")
    button(alice, "Remove alice").click()
    dialog = alice.get_by_role("dialog")
    expect(dialog).to_contain_text("Without alice, no admin can sign in")
    expect(dialog.locator("button.danger")).to_be_disabled()


def test_node_that_is_down_counts_no_tasks(two_nodes: TwoNodes, shop: str, sign_in: SignIn) -> None:
    bob = sign_in("bob", role="view", route="nodes")
    task_count = find_row(bob, "worker1").first.get_by_role("cell").nth(4)
    expect(task_count).to_have_text("1")
    two_nodes.worker.kill()
    try:
        expect(find_row(bob, "worker1").first).to_contain_text("down")
        expect(task_count).to_have_text("0")
    finally:
        two_nodes.worker.start()
    two_nodes.lab.cluster.until_ready()
    two_nodes.lab.cluster.until_running("shop_web", 1)


def test_pages_recover_from_a_power_cut_and_offer_to_start_what_stays_down(
    two_nodes: TwoNodes, sign_in: SignIn
) -> None:
    two_nodes.deploy("mail", {"services": {"queue": sleeper("manager1")}}, "--wait")
    alice = sign_in("alice", route="stacks", is_phone=True)
    bob = sign_in("bob", role="view", route="stacks")
    for page in (alice, bob):
        expect(page.get_by_role("link", name="mail", exact=True)).to_be_visible()

    two_nodes.manager.stop()
    try:
        for page in (alice, bob):
            page.get_by_role("link", name="mail", exact=True).click()
            expect(page.locator("main")).to_contain_text("Cannot reach the server")
        two_nodes.manager.kill()
    finally:
        two_nodes.manager.start()

    for page in (alice, bob):
        expect(page.locator("main")).not_to_contain_text("Cannot reach the server")
        expect(page.locator(".findings")).to_contain_text("add restart: always to its compose file")
    expect(button(bob, "Start")).to_have_count(0)
    button(alice.locator(".findings"), "Start").click()
    expect(bob.locator("h1 + *")).to_contain_text("1 of 1 healthy")
    two_nodes.lab.cluster.until_ready()
