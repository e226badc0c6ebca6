"""Tests that a page does what its plan has shown and reports the real outcome, while another user changes the stack."""

import json
from typing import Any

from playwright.sync_api import Locator, Page, expect

from tests.dashboard.live_node import button, open_route
from tests.dashboard.two_nodes import SignIn, TwoNodes, sleeper
from tests.harness.wait import until

STACKS_PATH = "/shoal/v1/cluster/stacks"
RENEWED = "Nothing was changed: another change has arrived since the preview."
UPDATES = {"update_config": {"monitor": "1s"}}


def server(**keys: object) -> dict[str, object]:
    placement = {"constraints": ["node.hostname==worker1"]}
    return sleeper(restart="always", deploy={"placement": placement, **UPDATES}) | keys


def idle(**environment: str) -> dict[str, object]:
    return sleeper(environment=environment, deploy={"replicas": 0})


def preview(page: Page, stack: str, **services: object) -> str:
    text = json.dumps({"services": services}, indent=2)
    page.get_by_label("Stack", exact=True).fill(stack)
    page.get_by_label("Compose file").fill(text)
    button(page, "Preview changes").click()
    expect(button(page, f"Deploy {stack}")).to_be_enabled()
    return text


def deploy(page: Page, stack: str, **services: object) -> None:
    preview(page, stack, **services)
    button(page, f"Deploy {stack}").click()
    expect(page.get_by_role("region", name="Progress")).to_be_visible()


def read_container(nodes: TwoNodes, service: str) -> dict[str, Any]:
    return nodes.call_api(f"/services/{service}")["Spec"]["TaskTemplate"]["ContainerSpec"]


def read_revision(nodes: TwoNodes, stack: str) -> dict[str, Any]:
    return nodes.call_api(f"{STACKS_PATH}/{stack}")["Revisions"][-1]


def store_variables(nodes: TwoNodes, stack: str, **values: str) -> None:
    nodes.call_api(f"{STACKS_PATH}/{stack}/variables", "POST", body={"Set": values})


def open_update(page: Page, nodes: TwoNodes, service: str) -> Locator:
    open_route(page, f"services/{nodes.call_api(f'/services/{service}')['ID']}")
    button(page, "Update").click()
    return page.get_by_role("dialog")


def test_editor_does_not_undo_a_deploy_that_followed_its_preview(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    alice = sign_in("alice", route="deploy")
    bob = sign_in("bob", route="deploy")
    deploy(bob, "blog", web=idle(TITLE="old", TOKEN="old"))
    edited = preview(alice, "blog", web=idle(TITLE="new", TOKEN="old"))
    deploy(bob, "blog", web=idle(TITLE="old", TOKEN="new"), cache=idle())

    button(alice, "Deploy blog").click()
    expect(alice.get_by_text(RENEWED)).to_be_visible()
    plan = alice.get_by_role("region", name="Plan")
    expect(plan.locator("li.remove")).to_contain_text("blog_cache")
    expect(plan).to_contain_text("environment.TOKEN")
    expect(alice.get_by_label("Compose file")).to_have_value(edited)
    assert read_revision(two_nodes, "blog")["Number"] == 2

    button(alice, "Deploy blog").click()
    expect(alice.get_by_text("blog is up to date.")).to_be_visible()
    assert read_container(two_nodes, "blog_web")["Env"] == ["TITLE=new", "TOKEN=old"]


def test_apply_and_rollback_deploy_only_what_they_have_shown(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    services = {"web": idle(TITLE="${TITLE}"), "db": idle(PASSWORD="${PASSWORD}")}
    store_variables(two_nodes, "crm", TITLE="old", PASSWORD="first-password")
    two_nodes.deploy("crm", {"services": services}, "-d")
    store_variables(two_nodes, "crm", TITLE="new")
    alice = sign_in("alice", route="stacks/crm/variables")
    dialog = alice.get_by_role("dialog")
    alice.get_by_role("button", name="Apply").click()
    expect(dialog).to_contain_text("1 to update")

    store_variables(two_nodes, "crm", PASSWORD="second-password")
    button(dialog, "Apply").click()
    expect(dialog).to_contain_text(RENEWED)
    expect(dialog).to_contain_text("2 to update")
    assert read_revision(two_nodes, "crm")["Number"] == 1
    button(dialog, "Apply").click()
    expect(dialog).to_be_hidden()
    assert read_container(two_nodes, "crm_db")["Env"] == ["PASSWORD=second-password"]

    open_route(alice, "stacks/crm/deploys")
    button(alice, "Roll back").click()
    expect(dialog).to_contain_text("2 to update")
    deploy(sign_in("bob", route="deploy"), "crm", **services, cache=idle())
    button(dialog, "Roll back").click()
    expect(dialog).to_contain_text(RENEWED)
    expect(dialog.locator("li.remove")).to_contain_text("crm_cache")
    assert read_revision(two_nodes, "crm")["Number"] == 3


def test_update_keeps_its_edits_and_what_another_user_has_changed(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    two_nodes.deploy("shop", {"services": {"web": idle(MODE="old")}}, "-d")
    alice = sign_in("alice", is_phone=True)
    bob = sign_in("bob")
    form = open_update(alice, two_nodes, "shop_web")
    command = form.get_by_label("Command", exact=True)
    text = "sh -c 'echo a command that is too long for one line of a phone; exec sleep 1d'"
    command.fill(text)
    expect(button(form, "Update")).to_be_enabled()
    assert command.evaluate("(box) => box.scrollHeight <= box.clientHeight")

    other = open_update(bob, two_nodes, "shop_web")
    other.get_by_label("Command", exact=True).fill("sleep 2d")
    button(other, "Update").click()
    expect(other).to_be_hidden()
    button(form, "Update").click()
    expect(form.get_by_text(RENEWED)).to_be_in_viewport()
    expect(form.locator("del")).to_contain_text("2d")
    expect(command).to_have_value(text)

    button(bob, "Scale").click()
    other.get_by_label("Replicas").fill("1")
    button(other, "Scale to 1 replica").click()
    expect(other).to_be_hidden()
    button(form, "Update").click()
    expect(form).to_be_hidden()
    assert read_container(two_nodes, "shop_web")["Args"][0] == "sh"
    assert two_nodes.call_api("/services/shop_web")["Spec"]["Mode"]["Replicated"]["Replicas"] == 1


def test_deploy_that_is_rolled_back_is_reported_as_failed(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    two_nodes.deploy("wiki", {"services": {"web": server()}}, "--wait")
    alice = sign_in("alice", route="deploy")
    deploy(alice, "wiki", web=server(command="sh -c 'exit 7'"))
    progress = alice.get_by_role("region", name="Progress")
    expect(progress).to_contain_text("Revision 2 of wiki failed, and was rolled back.")
    expect(progress).to_contain_text("non-zero exit (7)")

    bob = sign_in("bob", route="deploy?stack=wiki")
    expect(bob.get_by_label("Revision")).to_have_value("1")
    assert "sleep 1d" in until(bob.get_by_label("Compose file").input_value, "the editor has loaded a revision")

    deploy(bob, "wiki", web=server(init=True))
    open_route(alice, "stacks/wiki/deploys")
    button(alice, "Retry").click()
    dialog = alice.get_by_role("dialog", name="Retry revision 2 of wiki")
    expect(button(dialog, "Retry")).to_be_enabled()


def test_direct_fix_of_a_new_service_is_not_a_rollback(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    alice = sign_in("alice", route="deploy")
    deploy(alice, "chat", web=server(command="sh -c 'exit 7'"))
    expect(alice.get_by_text("Revision 1 of chat failed.")).to_be_visible()

    form = open_update(sign_in("bob"), two_nodes, "chat_web")
    form.get_by_label("Command", exact=True).fill("sleep 1d")
    button(form, "Update").click()
    until(lambda: read_revision(two_nodes, "chat")["Progress"]["web"].get("WasFixed"), "the fix is stable", timeout=60)

    open_route(alice, "stacks/chat/deploys")
    expect(alice.get_by_role("list", name="Deploys")).to_contain_text("non-zero exit (7)")
    expect(alice.get_by_role("main")).not_to_contain_text("rolled back")
    open_route(alice, "stacks")
    expect(alice.get_by_role("row").filter(has_text="chat")).to_contain_text("1 of 1 healthy")
