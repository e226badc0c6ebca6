"""Tests that dialogs say what their action does, on two nodes with two users."""

import re

from playwright.sync_api import Locator, Page, expect

from tests.dashboard.browser import unanswered_requests
from tests.dashboard.live_node import button, consent_checkbox, open_route
from tests.dashboard.two_nodes import SignIn, TwoNodes, sleeper

CLUSTER = "/shoal/v1/cluster"


def open_dialog(page: Page, opener: str) -> Locator:
    button(page, opener).click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_be_visible()
    return dialog


def expect_field_error(dialog: Locator, label: str, text: str) -> None:
    expect(dialog.get_by_label(label).locator("..").get_by_role("alert")).to_contain_text(text)


def test_drain_names_the_service_that_a_teammate_has_tied_to_the_node(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    worker = two_nodes.call_api("/nodes/worker1")["ID"]
    alice = sign_in("alice", route=f"nodes/{worker}")
    two_nodes.deploy("site", {"services": {"web": sleeper(node="worker1"), "free": sleeper()}}, "--wait")

    dialog = open_dialog(alice, "Drain")
    expect(dialog.get_by_role("alert").first).to_contain_text(re.compile("site_web would stop.*node.hostname==worker1"))
    expect(dialog).not_to_contain_text("site_free")
    expect(button(dialog, "Drain")).to_be_disabled()
    consent_checkbox(dialog).check()
    expect(button(dialog, "Drain")).to_be_enabled()
    button(dialog, "Cancel").click()


def test_update_and_scale_say_that_they_start_a_stopped_service(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    two_nodes.deploy("wiki", {"services": {"web": sleeper()}}, "--wait")
    route = f"services/{two_nodes.call_api('/services/wiki_web')['ID']}"
    alice = sign_in("alice", route=route)
    bob = sign_in("bob", "deploy", ["wiki"], route=route, is_phone=True)
    notice = "wiki_web is stopped, and this starts it."

    button(open_dialog(bob, "Stop"), "Stop").click()
    expect(button(alice, "Start")).to_be_visible()
    dialog = open_dialog(alice, "Update")
    dialog.get_by_label("Replicas", exact=True).fill("2")
    expect(dialog).to_contain_text(notice)
    expect(dialog).not_to_contain_text("No tasks will restart.")

    scale = open_dialog(bob, "Scale")
    scale.get_by_label("Replicas").fill("2")
    expect(scale).to_contain_text(notice)
    button(scale, "Scale to 2 replicas").click()
    expect(button(bob, "Start")).to_be_hidden()


def test_variables_are_never_replaced_or_left_behind_unseen(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    variables = f"{CLUSTER}/stacks/shop/variables"
    two_nodes.deploy("shop", {"services": {"web": sleeper()}})
    two_nodes.call_api(variables, "POST", body={"Set": {"MODE": "test"}, "File": "app.env"})
    alice = sign_in("alice", route="stacks/shop/variables")
    bob = sign_in("bob", "deploy", ["shop"], route="stacks/shop/variables", is_phone=True)

    first, second = open_dialog(alice, "Add"), open_dialog(bob, "Add")
    for dialog, value in ((first, "first"), (second, "second")):
        dialog.get_by_label("Name").fill("TOKEN")
        dialog.get_by_label("New value").fill(value)
    button(first, "Save").click()
    expect(first).to_be_hidden()
    button(second, "Save").click()
    expect_field_error(second, "Name", "already has a variable TOKEN")
    assert two_nodes.call_api(f"{variables}/values") == {"TOKEN": "first"}
    button(second, "Cancel").click()

    dialog = open_dialog(bob, "Import")
    dialog.get_by_label("Paste the file").fill("MODE=live")
    button(dialog, "Preview").click()
    expect_field_error(dialog, "Stands in for", "MODE is already a variable of app.env")

    dialog = open_dialog(alice, "Remove")
    expect(dialog).to_contain_text("stored variables are kept")
    button(dialog, "Remove").click()
    dialog = open_dialog(alice, "Remove the variables of shop")
    expect(dialog).to_contain_text("TOKEN")
    dialog.get_by_label("Type shop to confirm").fill("shop")
    button(dialog, "Remove").click()
    expect(alice.get_by_role("region", name="Variables without a stack")).to_be_hidden()
    assert two_nodes.call_api(variables) == []


def test_double_tap_runs_a_job_once(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    job = sleeper(command="true", restart="no") | {"x-shoal": {"schedule": "0 0 1 1 *"}}
    two_nodes.deploy("reports", {"services": {"yearly": job}})
    bob = sign_in(
        "bob", "deploy", ["reports"], route=f"services/{two_nodes.call_api('/services/reports_yearly')['ID']}"
    )
    sent: list[str] = []
    bob.on("request", lambda request: sent.append(request.url))

    button(bob, "Run now").click()
    expect(bob.get_by_text("Started run 1 of reports_yearly.")).to_be_visible()
    button(bob, "Run now").dispatch_event("click", {"detail": 2})  # the second tap, after a fast response
    expect(bob.get_by_role("table", name="Recent runs")).to_contain_text("complete")
    assert sum(url.endswith("/run") for url in sent) == 1


def test_receiver_shows_its_test_and_the_result(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    two_nodes.deploy("blog", {"services": {"web": sleeper()}})
    alice = sign_in("alice", route="notify", is_phone=True)
    dialog = open_dialog(alice, "Add")
    dialog.get_by_label("Name").fill("ops")
    dialog.get_by_label("URL").fill("http://127.0.0.1:9/hook")  # nothing listens there in the manager's namespace
    dialog.get_by_label("Limit to these stacks").fill("blgo")
    button(dialog, "Add").click()
    expect_field_error(dialog, "Limit to these stacks", "did you mean 'blog'?")
    dialog.get_by_label("Limit to these stacks").fill("blog")
    button(dialog, "Add").click()
    table = alice.get_by_role("table", name="Receivers")
    expect(table).to_contain_text(re.compile("127.0.0.1:9.*blog.*untested"))

    with unanswered_requests(alice, "**/receivers/ops/test"):
        button(alice, "Test").click()
        expect(table).to_contain_text("testing")
        expect(button(alice, "Test")).to_be_disabled()
    alice.unroute("**/receivers/ops/test")
    button(alice, "Test").click()
    expect(table).to_contain_text("failing")
    expect(sign_in("carol", route="notify").get_by_role("table", name="Receivers")).to_contain_text("failing")

    expect(alice.locator(".toast", has_text="failed to send").first).to_be_visible()
    open_route(alice, "connect")
    expect(alice.locator(".toast", has_text="failed to send")).to_have_count(0)


def test_invalid_domain_port_and_contact_are_rejected(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    two_nodes.deploy("docs", {"services": {"web": sleeper()}})
    alice = sign_in("alice", route="web")
    dialog = open_dialog(alice, "Add a domain")
    dialog.get_by_label("Domain", exact=True).fill("my docs.example.com")
    expect(dialog.get_by_role("alert")).to_contain_text("cannot contain a space")
    dialog.get_by_label("Domain", exact=True).fill("docs.example.com")
    dialog.get_by_label("Container port").fill("99999")
    expect_field_error(dialog, "Container port", "out of range")
    expect(dialog).not_to_contain_text("x-shoal")
    dialog.get_by_label("Container port").fill("8000")
    expect(dialog).to_contain_text("port: 8000")
    button(dialog, "Close").click()

    dialog = open_dialog(alice, "Certificates and proxies")
    dialog.get_by_label("ACME contact email").fill("not-an-email")
    button(dialog, "Save").click()
    expect_field_error(dialog, "ACME contact email", "invalid contact")


def test_dialog_closes_after_back_and_offers_cancel_only_until_it_is_sent(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    two_nodes.call_api("/configs/create", "POST", body={"Name": "motd", "Data": "aGVsbG8="})
    alice = sign_in("alice", route="nodes")
    open_route(alice, "configs")
    button(open_dialog(alice, "Show motd"), "Close").click()

    dialog = open_dialog(alice, "Create")
    dialog.get_by_label("Name").fill("banner")
    dialog.get_by_label("Content").fill("hello")
    with unanswered_requests(alice, "**/configs/create"):
        button(dialog, "Create").click()
        expect(button(dialog, "Create")).to_be_disabled()
        expect(button(dialog, "Cancel")).to_be_hidden()
        button(dialog, "Close").click()

    dialog = open_dialog(alice, "Remove motd")
    alice.go_back()
    expect(dialog).to_be_hidden()
    assert two_nodes.call_api("/configs/motd")
