"""Tests what the page shows while its server is unreachable or silent, against a mock server."""

import pytest
from playwright.sync_api import Page, Request, expect

from tests.dashboard.browser import navigate, unanswered_requests
from tests.dashboard.live_node import button

WATCH_PATH = "/shoal/v1/cluster/watch"
UNKNOWN_OUTCOME = "The outcome is unknown"


def is_receiver_write(request: Request) -> bool:
    return request.method == "POST" and "/receivers?" in request.url


def open_receiver_form(page: Page) -> None:
    navigate(page, "notify")
    button(page, "Add").click()
    page.get_by_label("Name").fill("chat")
    page.get_by_label("URL").fill("https://chat.example.com/hook")


def test_no_page_looks_empty_before_the_first_snapshot(visit, serve):
    server = serve(30)
    server.mock.is_unavailable = True
    page = visit(server.address)
    expect(page.get_by_role("alert")).to_contain_text("Cannot load the cluster.")
    for route in ("", "stacks", "services", "tasks", "nodes", "web", "usage", "events", "secrets", "volumes", "notify"):
        navigate(page, route)
        for claim in ("0 nodes", "0 services", "Get started", "healthy", " yet", "No events", "No matching", "Live"):
            expect(page.locator("main")).not_to_contain_text(claim)
    expect(page.get_by_text("Failed to load receivers")).to_be_visible()

    server.mock.is_unavailable = False
    expect(page.get_by_role("table", name="Receivers")).to_be_visible()
    navigate(page, "")
    expect(page.get_by_text("3 nodes")).to_be_visible()


def test_silent_server_is_noticed_and_its_write_is_not_repeated(visit, serve):
    server = serve(30)
    page = visit(server.address)
    page.clock.install()
    page.reload()
    open_receiver_form(page)
    with unanswered_requests(page, "**/receivers*") as held:
        with page.expect_request(is_receiver_write):
            button(page.get_by_role("dialog"), "Add").click()

        with page.expect_websocket(lambda socket: WATCH_PATH in socket.url):
            page.clock.fast_forward(30_000)  # no keepalive arrives in this time
            expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text(UNKNOWN_OUTCOME)
        expect(page.locator(".connection-banner")).to_have_count(0)
        assert [route.request.method for route in held].count("POST") == 1


def test_error_of_a_closed_form_appears_as_a_toast(visit, serve):
    page = visit(serve(30).address)
    open_receiver_form(page)
    held = []
    page.route(
        "**/receivers*", lambda route: held.append(route) if is_receiver_write(route.request) else route.fallback()
    )
    with page.expect_request(is_receiver_write):
        button(page.get_by_role("dialog"), "Add").click()
    button(page, "Close").click()
    expect(page.get_by_role("dialog")).to_have_count(0)
    held[0].abort()
    expect(page.locator(".toast")).to_contain_text(UNKNOWN_OUTCOME)


@pytest.mark.parametrize("viewport", [{"width": 1280, "height": 800}, {"width": 390, "height": 664}])
def test_buttons_of_a_long_form_are_in_view(visit, serve, viewport):
    page = visit(serve(30).address, viewport=viewport)
    open_receiver_form(page)
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("failed deploys").check()
    expect(dialog.locator("pre")).to_be_hidden()
    dialog.get_by_text("Equivalent command").click()
    expect(dialog.locator("pre")).to_have_text("shoal notify add chat - --only deploys < url.txt")
    dialog.evaluate("dialog => dialog.scrollTo(0, 0)")
    expect(button(dialog, "Add")).to_be_in_viewport(ratio=1)
