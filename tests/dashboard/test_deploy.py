"""Tests planning and deploying compose files from the dashboard, in Chromium on a real node."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Page, expect

from tests.dashboard.live_node import button, open_route, running_node
from tests.harness.daemon import Daemon
from tests.harness.wait import until

COMPOSE_FILE = """services:
  web:
    image: busybox
    command: sleep 100000
    environment: {COLOUR: "<b>red</b>"}
"""
INSPECT = ("service", "inspect", "--format", "{{.Spec.TaskTemplate.ContainerSpec.Env}}")
INVALID_COMPOSE_FILE = """services:
  web:
    image: busybox
    ports: [many]
    networks: [nowhere]
"""

INITIAL_ROUTE = "deploy"  # opened by the `page` fixture


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with running_node() as (daemon, _):
        yield daemon


def show_plan(page: Page, stack: str, text: str) -> None:
    page.get_by_label("Stack", exact=True).fill(stack)
    page.get_by_label("Compose file").fill(text)
    button(page, "Preview changes").click()


def deploy(page: Page, stack: str) -> None:
    button(page, f"Deploy {stack}").click()
    expect(page.get_by_text(f"{stack} is up to date.")).to_be_visible()


def test_compose_errors_link_to_their_line(page: Page) -> None:
    show_plan(page, "shop", INVALID_COMPOSE_FILE)
    errors = page.locator(".deploy-errors li")
    expect(errors.filter(has_text="invalid port 'many'")).to_be_visible()
    button(page, "Line 5").click()
    editor = page.get_by_label("Compose file")
    read_selection = "(area) => area.value.slice(area.selectionStart, area.selectionEnd)"
    until(lambda: editor.evaluate(read_selection) == "    networks: [nowhere]", "the editor selects line 5")
    show_plan(page, "shop", "services:\n\tweb: {}")
    expect(errors).to_contain_text("indent with spaces, not tabs")


def test_stack_is_planned_deployed_updated_and_rolled_back(page: Page, shoald: Daemon) -> None:
    before = shoald.docker("service", "ls", "-q")
    show_plan(page, "shop", COMPOSE_FILE)
    steps = page.locator(".plan li")
    expect(steps.filter(has_text="service shop_web")).to_have_class("create")
    assert shoald.docker("service", "ls", "-q") == before, "a plan changes nothing"
    deploy(page, "shop")

    show_plan(page, "shop", COMPOSE_FILE.replace("red", "blue"))
    expect(steps).to_have_count(1)
    expect(steps.locator("del")).to_have_text("<b>red</b>")
    expect(steps.locator("ins")).to_have_text("<b>blue</b>")
    expect(steps).to_contain_text("1 task restarts: environment.COLOUR")
    deploy(page, "shop")

    page.get_by_label("Revision").select_option(value="1")
    button(page, "Preview rollback").click()
    expect(steps.locator("ins")).to_have_text("<b>red</b>")
    deploy(page, "shop")
    assert "COLOUR=<b>red</b>" in shoald.docker(*INSPECT, "shop_web")


def test_the_file_of_a_stack_can_be_edited(page: Page) -> None:
    show_plan(page, "blog", COMPOSE_FILE)
    deploy(page, "blog")
    open_route(page, "deploy?stack=blog", fresh=True)
    button(page, "Load into editor").click()
    text = page.get_by_label("Compose file")
    expect(text).to_have_value(
        'services:\n  web:\n    command: sleep 100000\n    environment:\n      COLOUR: "<b>red</b>"\n    image: busybox\n'
    )
    button(page, "Preview changes").click()
    expect(page.get_by_text("No changes: blog already matches the compose file.")).to_be_visible()
    expect(button(page, "Deploy blog")).to_have_count(0)


def test_draft_survives_navigation(page: Page) -> None:
    page.get_by_label("Compose file").fill("services:")
    page.get_by_label("Compose file").press("End")
    page.keyboard.press("Enter")
    page.keyboard.type("web:")
    page.get_by_role("link", name="Events").click()
    page.get_by_role("link", name="Deploy").click()
    expect(page.get_by_label("Compose file")).to_have_value("services:\n  web:")
