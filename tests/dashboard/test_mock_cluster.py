"""Tests the dashboard against a mock server, for states and sizes that are impractical on a real cluster."""

import re
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.dashboard.browser import PHONE, navigate, unanswered_requests

PAGES = [
    "/",
    "/nodes",
    "/nodes/node0000",
    "/stacks",
    "/stacks/shop",
    "/stacks/shop/deploys",
    "/services",
    "/services/service0000",
    "/web",
    "/web/shop0.example.com",
    "/tasks",
    "/tasks/task000000",
    "/usage",
    "/logs",
    "/events",
    "/containers",
    "/volumes",
    "/volumes/shop_web_data",
    "/networks",
    "/secrets",
    "/configs",
    "/deploy",
    "/terminal",
    "/images",
    "/network",
    "/notify",
    "/connect",
    "/targets",
    "/users",
]
CONTRAST_SCRIPT = (Path(__file__).parent / "contrast.js").read_text().partition("\n")[2].rstrip(";\n")
XSS_PAYLOAD = "<img src=x onerror='window.broken=true'><b>bold</b>"


def test_route_history_marks_deploys_and_shows_paths_as_text(visit, serve):
    page = visit(serve(100).address)
    navigate(page, "web/shop0.example.com")
    expect(page.get_by_role("img", name="95th percentile: 80 ms").locator(".mark")).to_have_text("shop, revision 3")
    expect(page.get_by_role("table", name="Slow and failed requests")).to_contain_text("GET /<b>export</b>")


def test_dashboard_handles_10_000_tasks(visit, serve):
    """The overview shows the whole cluster, lists render only the visible rows, and changes arrive without polling."""
    server = serve(10_000)
    page = visit(server.address)
    expect(page.locator(".overview-card")).to_have_count(200)
    expect(page.get_by_text("200 nodes, 400 services")).to_be_visible()
    navigate(page, "tasks")
    expect(page.locator("main").get_by_text("10,000 tasks")).to_be_visible()
    table = page.get_by_role("table", name="Tasks")
    expect(table).to_have_attribute("aria-rowcount", "10001")
    assert table.locator("tr").count() < 200
    page.keyboard.press("End")
    expect(table.locator("tr[aria-rowindex='10001']")).to_be_in_viewport()
    page.keyboard.press("Home")

    page.keyboard.press("/")
    page.keyboard.type("web.3 host")
    expect(table.locator("tbody a").first).to_have_text(re.compile(r"web\.3"))
    fetched_urls = []
    # ignores icons
    page.on("request", lambda request: fetched_urls.extend([request.url] * (request.resource_type == "fetch")))
    task = next(task for task in server.mock.cluster["tasks"] if task["service"] == "service0000" and task["slot"] == 3)
    failed = task | {"state": "failed", "error": "exit code 42", "desired": "shutdown"}
    server.run_in_loop(lambda: server.mock.change(tasks=[failed]))
    expect(table.get_by_text("exit code 42")).to_be_visible()
    assert [url for url in fetched_urls if not url.endswith("/cluster/status")] == [], "only the findings are polled"


def test_lost_connection_is_shown_and_recovers(visit, serve):
    """The page shows a notice, keeps its stale data, and recovers automatically."""
    server = serve(30)
    page = visit(server.address)
    expect(page.get_by_text("3 nodes")).to_be_visible()
    server.stop()
    notice = page.get_by_role("alert").get_by_text("Connection lost.")
    expect(notice).to_be_visible()
    expect(page.get_by_text("3 nodes")).to_be_visible()
    server.mock.cluster["nodes"].pop()
    server.start()
    expect(page.get_by_text("2 nodes")).to_be_visible()
    expect(notice).to_be_hidden()


@pytest.mark.parametrize("width", [360, 768, 900, 1280])
def test_lists_show_states_at_every_width(visit, serve, width):
    server = serve(60)
    page = visit(server.address, viewport={"width": width, "height": 800})
    for route in ("services", "nodes", "web", "tasks"):
        navigate(page, route)
        state = page.get_by_role("columnheader", name="State")
        assert state.bounding_box()["width"] >= 90, route
    page.get_by_label("Search tasks").fill("nothing like this")
    expect(page.get_by_text("No matches")).to_be_visible()


# Records each page's scroll position at the moment its title appears.
_RECORD_SCROLL_POSITIONS = """() => {
  const title = () => document.querySelector("h1").textContent;
  let last = title();
  window.scrollPositions = {};
  new MutationObserver(() => {
    if (title() !== last) scrollPositions[(last = title())] = scrollY;
  }).observe(document.body, { subtree: true, childList: true, characterData: true });
}"""


def test_navigation_resets_scroll_and_back_restores_it(visit, serve):
    server = serve(400)
    page = visit(f"{server.address}#/tasks", **PHONE)
    expect(page.locator("tbody a").first).to_be_visible()
    page.evaluate("scrollTo(0, 6000)")
    page.evaluate(_RECORD_SCROLL_POSITIONS)
    row = page.locator('tr[aria-rowindex="155"] a').first  # a fixed row, as the last rendered one varies
    expect(row).to_be_in_viewport(ratio=1)
    name = row.inner_text()
    row.click()
    expect(page.locator("h1")).to_have_text(name)
    assert page.evaluate("scrollY") == 0
    page.go_back()
    expect(page.locator("h1")).to_have_text("Tasks")
    assert page.evaluate("scrollY") == 6000
    assert page.evaluate("scrollPositions") == {name: 0, "Tasks": 6000}, (
        "a page was rendered at the wrong scroll position"
    )


def test_user_supplied_text_is_escaped(visit, serve):
    server = serve(12)
    for kind, field in (
        ("nodes", "name"),
        ("nodes", "reason"),
        ("services", "name"),
        ("services", "image"),
        ("stacks", "by"),
    ):
        server.mock.cluster[kind][0][field] = XSS_PAYLOAD
    server.mock.cluster["services"][0]["stack"] = XSS_PAYLOAD
    server.mock.cluster["stacks"][0]["name"] = XSS_PAYLOAD
    server.mock.cluster["tasks"][0] |= {"error": XSS_PAYLOAD, "state": "failed"}
    server.mock.responses["/shoal/v1/cluster/users"][0]["Spec"]["Name"] = XSS_PAYLOAD
    server.mock.responses["/shoal/v1/volumes/targets"][0]["Repository"] = XSS_PAYLOAD
    page = visit(server.address)
    for path in PAGES:
        navigate(page, path[1:])
        assert page.locator("main b, main img").count() == 0, path
        assert not page.evaluate("window.broken")
    navigate(page, "services", "service0000")
    expect(page.locator("h1")).to_have_text(XSS_PAYLOAD)


def test_buttons_match_role_permissions(visit, serve):
    """A user limited to one stack sees no action that the server would reject."""
    server = serve(12)
    server.mock.token, server.mock.role = "secret", "deploy"
    page = visit(server.address)
    page.get_by_label("Access token").fill("secret")
    page.keyboard.press("Enter")
    for route, name, buttons in (
        ("services/service0000", "shop_web", ["Scale", "Update", "Roll back", "Restart", "Stop", "Remove"]),
        ("stacks/shop", "shop", ["Stop", "Remove"]),
        ("stacks/blog", "blog", []),
        ("services/service0001", "blog_api", []),
        ("nodes/node0000", "host-1", []),
        ("web", "Domains", ["Add a domain"]),
        ("web/shop0.example.com", "shop0.example.com", []),
        ("volumes", "Volumes", []),
        ("volumes/shop_web_data", "shop_web_data", []),
    ):
        navigate(page, route)
        expect(page.locator("h1")).to_have_text(name)
        expect(page.locator("header button")).to_have_text(buttons)
    expect(page.get_by_role("navigation", name="Resources").get_by_role("link", name="Secrets")).to_be_visible()
    expect(page.get_by_text("Backups")).to_have_count(0)
    page.get_by_role("link", name="Monitoring").click()
    expect(page.locator("h1")).to_have_text("Usage")
    expect(page.get_by_role("link", name="Notifications")).to_have_count(0)


@pytest.mark.parametrize("width", [390, 1280])
def test_last_line_of_an_error_is_not_truncated(visit, serve, width):
    server, cause = serve(12), "OperationalError: " + "could not connect to the database server, " * 4 + "giving up"
    error = f'task: non-zero exit (1): File "app.py", line 836, in connect | sock.connect(address) | {cause}'
    server.mock.cluster["services"][0]["health"] |= {"state": "failed", "why": error, "running": 0}
    page = visit(server.address, viewport={"width": width, "height": 800})
    for route, cell in (("", ".findings a"), ("services", ".table-reason td")):
        navigate(page, route)
        reason = page.locator(cell).filter(has_text=f"exit 1: {cause}")
        assert reason.evaluate("cell => cell.scrollWidth <= cell.clientWidth && cell.scrollHeight <= cell.clientHeight")


def test_resource_list_shows_that_it_is_loading(visit, serve):
    page = visit(serve(12).address)
    with unanswered_requests(page, "**/secrets"):
        navigate(page, "secrets")
        expect(page.get_by_text("Loading…")).to_be_visible()


def test_expired_session_shows_login(visit, serve):
    server = serve(12)
    page = visit(server.address)
    expect(page.get_by_text("3 nodes")).to_be_visible()
    server.mock.token = "new"
    server.run_in_loop(server.mock.close_streams)
    expect(page.get_by_label("Access token")).to_be_visible()


def test_keyboard_only_navigation(visit, serve):
    """Skip to content, search a list, then open and close a dialog."""
    server = serve(12)
    page = visit(f"{server.address}#/services")
    expect(page.locator("tbody a").first).to_be_visible()
    page.keyboard.press("Tab")
    expect(page.get_by_text("Skip to content")).to_be_focused()
    page.keyboard.press("Enter")
    page.keyboard.press("Tab")
    expect(page.get_by_label("Search services")).to_be_focused()
    page.keyboard.type("shop_web")
    row = page.get_by_role("link", name="shop_web", exact=True)
    expect(page.locator("tbody tr")).to_have_count(1)
    for _ in range(10):
        page.keyboard.press("Tab")
        if row.evaluate("element => element === document.activeElement"):
            break
    page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text("shop_web")
    button = page.get_by_role("button", name="Restart")
    button.focus()
    page.keyboard.press("Enter")
    dialog = page.get_by_role("dialog", name="Restart shop_web?")
    expect(dialog).to_be_visible()
    page.keyboard.press("Escape")
    expect(dialog).to_be_hidden()
    expect(button).to_be_focused()


def test_command_palette_navigates_by_name(visit, serve):
    server = serve(60)
    page = visit(server.address)
    expect(page.locator("h1")).to_be_visible()
    page.keyboard.press("Control+k")
    expect(page.get_by_role("combobox")).to_be_focused()
    page.keyboard.type("shop_web.")
    expect(page.get_by_role("option")).to_have_count(12)
    page.keyboard.press("ArrowDown")
    page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text("shop_web.2")
    expect(page.get_by_role("dialog")).to_be_hidden()


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_pages_fit_phone_width_and_have_enough_contrast(visit, serve, scheme):
    """Nothing overflows horizontally at 360 pixels, and all text has sufficient contrast."""
    server = serve(60)
    page = visit(server.address, color_scheme=scheme, **PHONE)
    violations = {}
    for path in PAGES:
        navigate(page, path[1:])
        overflow = page.evaluate("document.documentElement.scrollWidth - screen.width")
        violations[path] = [*([f"{overflow} pixels too wide"] if overflow > 0 else []), *page.evaluate(CONTRAST_SCRIPT)]
    assert {path: messages for path, messages in violations.items() if messages} == {}


def test_color_scheme_choice_survives_reload(visit, serve):
    server = serve(12)
    page = visit(server.address, color_scheme="light")
    page.get_by_role("button", name="Theme: system. Switch to light").click()
    page.get_by_role("button", name="Theme: light. Switch to dark").click()
    page.reload()
    expect(page.get_by_role("button", name="Theme: dark. Switch to system")).to_be_visible()
    assert page.evaluate("getComputedStyle(document.documentElement).colorScheme") == "dark"


def test_rejected_action_shows_error(visit, serve):
    server = serve(12)
    page = visit(f"{server.address}#/nodes/node0000")
    page.get_by_role("button", name="Pause").click()
    expect(page.get_by_role("status").get_by_text("The mock has no /nodes/node0000.")).to_be_visible()


def test_removing_data_of_former_primary_requires_confirmation(visit, serve):
    server = serve(12)
    page = visit(f"{server.address}#/volumes/{server.mock.cluster['services'][3]['name']}_data")
    page.get_by_role("button", name="Remove data.before-2").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("It may contain writes that exist nowhere else.")
    with page.expect_request("**/shoal/v1/cluster/volumes/data.before-2") as request_info:
        dialog.get_by_role("button", name="Remove").click()
    assert request_info.value.method == "DELETE"


def test_remote_dashboard_links_to_published_ports_instead_of_localhost(visit, serve):
    server = serve(12)
    server.mock.host = "prod.example.com"
    server.mock.cluster["services"][0] |= {
        "urls": ["https://web.shop.localhost"],
        "ports": ["8000:80/tcp", "81:80/tcp"],
        "host_ports": ["81:80/tcp"],
    }
    links = visit(f"{server.address}#/services/service0000").locator(".endpoints a")
    expect(links).to_have_count(2)
    expect(links.first).to_have_attribute("href", "http://prod.example.com:8000")
    expect(links.last).to_have_attribute("href", "http://10.0.0.1:81")


def test_node_page_shows_disk_usage_and_chart_axes(visit, serve):
    page = visit(f"{serve(12).address}#/nodes/node0000")
    expect(page.get_by_role("img", name="75%: 60 GiB of 80 GiB")).to_be_visible()
    memory = page.get_by_role("figure").filter(has_text="Memory")
    expect(memory.locator(".chart-value-axis span")).to_have_text(["32 GiB", "0"])
    expect(memory.locator(".chart-time-axis span")).to_have_text([re.compile(r"\d\d:\d\d")] * 2)


def test_stack_names_and_alerts_fit_a_phone(visit, serve):
    server = serve(12)
    server.mock.cluster["stacks"][0]["name"] = "newsletterarchive"
    page = visit(f"{server.address}#/stacks", **PHONE)
    assert page.get_by_role("link", name="newsletterarchive").evaluate("link => link.getClientRects().length") == 1

    navigate(page, "notify")
    expect(page.get_by_text("cannot obtain a certificate")).to_be_visible()
    find_overflow = "all => all.filter(box => box.scrollWidth > box.clientWidth).map(box => box.textContent)"
    assert page.locator("main, th, td").evaluate_all(find_overflow) == []


def test_button_bar_of_a_dialog_spans_its_width_on_a_phone(visit, serve):
    """The dialog is a descendant of the page header, whose own buttons have a width on a phone."""
    page = visit(f"{serve(12).address}#/services/service0000", **PHONE)
    page.get_by_role("button", name="Scale", exact=True).click()
    dialog = page.get_by_role("dialog")
    bar = dialog.locator(".actions.end")
    expect(bar.get_by_role("button", name="Cancel")).to_be_visible()
    assert bar.bounding_box()["width"] == pytest.approx(dialog.locator(".dialog-body").bounding_box()["width"])
