"""Tests planning and deploying compose files from the dashboard, in Chromium on a real node."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.dashboard.live_node import button, consent_checkbox, open_route, running_node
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
    expect(steps.locator("ins")).to_have_text("***")
    page.get_by_label("Show values").check()
    expect(steps.locator("del")).to_have_text("<b>red</b>")
    expect(steps.locator("ins")).to_have_text("<b>blue</b>")
    expect(steps).to_contain_text("1 task restarts: environment.COLOUR")
    deploy(page, "shop")

    page.get_by_label("Revision").select_option(value="1")
    button(page, "Preview rollback").click()
    page.get_by_label("Show values").check()
    expect(steps.locator("ins")).to_have_text("<b>red</b>")
    deploy(page, "shop")
    assert "COLOUR=<b>red</b>" in shoald.docker(*INSPECT, "shop_web")


def publish_database(port: int) -> str:
    return f"services: {{db: {{image: busybox, ports: ['{port}:5432'], deploy: {{replicas: 0}}}}}}"


def test_new_database_port_needs_consent_once(page: Page) -> None:
    show_plan(page, "open", publish_database(15432))
    expect(page.get_by_text("publishes PostgreSQL on port 15432")).to_have_count(1)
    expect(button(page, "Deploy open")).to_be_disabled()
    consent_checkbox(page).check()

    show_plan(page, "open", publish_database(15433))
    expect(page.get_by_text("publishes PostgreSQL on port 15433")).to_be_visible()
    expect(button(page, "Deploy open")).to_be_disabled()
    consent_checkbox(page).check()
    button(page, "Deploy open").click()
    expect(page.get_by_text("Deploying open (revision 1).")).to_be_visible()

    show_plan(page, "open", publish_database(15433).replace("busybox", "busybox, init: true"))
    expect(button(page, "Deploy open")).to_be_enabled()
    expect(page.get_by_text("publishes PostgreSQL")).to_have_count(0)


def test_stack_that_is_not_strict_only_warns(page: Page, shoald: Daemon) -> None:
    assert shoald.shoal("stack", "strict", "off", "staging").returncode == 0
    show_plan(page, "staging", publish_database(15434))
    expect(page.get_by_text("publishes PostgreSQL on port 15434")).to_have_count(1)
    expect(consent_checkbox(page)).to_have_count(0)
    button(page, "Deploy staging").click()
    expect(page.get_by_text("Deploying staging (revision 1).")).to_be_visible()


def test_stop_that_appears_after_the_plan_keeps_the_edits(page: Page, shoald: Daemon, tmp_path: Path) -> None:
    file = tmp_path / "compose.yaml"
    file.write_text(publish_database(15435))
    assert shoald.shoal("up", "-d", "--yes", "-f", str(file), "-p", "race").returncode == 0
    edited = publish_database(15435).replace("busybox", "busybox, init: true")
    show_plan(page, "race", edited)
    expect(button(page, "Deploy race")).to_be_enabled()

    file.write_text("services: {db: {image: busybox, deploy: {replicas: 0}}}")
    assert shoald.shoal("up", "-d", "-f", str(file), "-p", "race").returncode == 0
    button(page, "Deploy race").click()
    expect(page.get_by_text("publishes PostgreSQL on port 15435")).to_have_count(1)
    expect(button(page, "Deploy race")).to_be_disabled()
    expect(page.get_by_label("Compose file")).to_have_value(edited)

    consent_checkbox(page).check()
    button(page, "Deploy race").click()
    expect(page.get_by_text("Deploying race (revision 3).")).to_be_visible()


def test_the_file_of_a_stack_can_be_edited(page: Page) -> None:
    show_plan(page, "blog", COMPOSE_FILE)
    deploy(page, "blog")
    open_route(page, "deploy?stack=blog", fresh=True)
    button(page, "Reveal values and edit").click()
    text = page.get_by_label("Compose file")
    expect(text).to_have_value(
        'services:\n  web:\n    command: sleep 100000\n    environment:\n      COLOUR: "<b>red</b>"\n    image: busybox\n'
    )
    button(page, "Preview changes").click()
    expect(page.get_by_text("No changes: blog already matches the compose file.")).to_be_visible()
    expect(button(page, "Deploy blog")).to_have_count(0)


def test_unchanged_built_stack_previews_no_changes(page: Page, shoald: Daemon, tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text("FROM busybox\nENV BUILT=1\n")
    file = tmp_path / "compose.yaml"
    file.write_text(COMPOSE_FILE.replace("image: busybox", "build: ."))
    assert shoald.shoal("up", "-d", "-f", str(file), "-p", "built").returncode == 0
    open_route(page, "deploy?stack=built")
    button(page, "Preview changes").click()
    expect(page.get_by_role("region", name="Plan")).to_contain_text("No changes: built already matches")


def test_editing_a_stack_keeps_its_file_based_secret(page: Page, shoald: Daemon, tmp_path: Path) -> None:
    (tmp_path / "key").write_text("hush")
    file = tmp_path / "compose.yaml"
    file.write_text(COMPOSE_FILE + "    secrets: [key]\nsecrets:\n  key: {file: ./key}\n")
    assert shoald.shoal("up", "-d", "-f", str(file), "-p", "wiki").returncode == 0
    secrets = shoald.docker("secret", "ls", "-q")
    open_route(page, "deploy?stack=wiki", fresh=True)
    button(page, "Reveal values and edit").click()
    page.get_by_label("Compose file").fill("")
    button(page, "Load into editor").click()
    button(page, "Preview changes").click()
    expect(page.get_by_text("No changes: wiki already matches the compose file.")).to_be_visible()
    expect(page.get_by_text("secrets.key keeps its deployed content")).to_be_visible()
    button(page, "Reveal values and edit").click()
    show_plan(page, "wiki", page.get_by_label("Compose file").input_value().replace("red", "blue"))
    deploy(page, "wiki")
    assert shoald.docker("secret", "ls", "-q") == secrets


def test_rotation_reaches_an_edited_stack(page: Page, shoald: Daemon, tmp_path: Path) -> None:
    (tmp_path / "app.env").write_text("LOCAL=kept")
    file = tmp_path / "compose.yaml"
    file.write_text(COMPOSE_FILE.replace("<b>red</b>", "red-${PASSWORD:?}") + "    env_file: app.env\n    init: true\n")
    assert shoald.shoal("env", "set", "-p", "crm", "PASSWORD=first").returncode == 0
    assert shoald.shoal("up", "-d", "-f", str(file), "-p", "crm").returncode == 0
    open_route(page, "deploy?stack=crm", fresh=True)
    button(page, "Reveal values and edit").click()
    show_plan(page, "crm", page.get_by_label("Compose file").input_value().replace("red-$", "blue-$"))
    deploy(page, "crm")
    assert shoald.shoal("env", "set", "-p", "crm", "PASSWORD=second", "--apply").returncode == 0
    assert shoald.docker(*INSPECT, "crm_web").strip() == "[COLOUR=blue-second LOCAL=kept]"


def test_overview_and_stack_show_which_revision_failed(page: Page, shoald: Daemon) -> None:
    cause = "ConnectionRefusedError: the database at postgres://db.internal:5432/orders refused the connection"
    crashing = COMPOSE_FILE.replace("sleep 100000", f"""[sh, -c, "echo Traceback; echo '{cause}'; exit 1"]""")
    for text in (crashing, COMPOSE_FILE + "    ports: ['127.0.0.1:5432:5432']\n"):
        open_route(page, "deploy")
        show_plan(page, "orders", text)
        button(page, "Deploy orders").click()
        open_route(page, "")
        newest = page.get_by_role("region", name="Recent deploys").get_by_role("listitem").first
        if text == crashing:
            expect(newest).to_contain_text("orders_web: exit 1: [output omitted]")
            expect(page.get_by_role("main")).to_contain_text(cause)
        else:
            expect(newest).to_contain_text("orders #2succeeded")
    expect(page.get_by_role("table", name="Stacks")).to_contain_text("127.0.0.1:5432:5432/tcp")
    open_route(page, "stacks/orders/deploys")
    revisions = page.get_by_role("list", name="Deploys").get_by_role("listitem")
    expect(revisions.first).to_contain_text("web: command, ports")
    expect(revisions.last).to_contain_text("failed")
    expect(revisions.last.get_by_role("button")).to_have_text("Retry")
    history = shoald.shoal("stack", "history", "--format", "{{.Status}}: {{.Changes}}", "orders").stdout
    assert history.splitlines() == ["succeeded: web: command, ports", "failed: added service web"]


def test_maintenance_is_switched_on_the_service_page(page: Page, shoald: Daemon) -> None:
    id = shoald.shoal("service", "create", "-d", "--name=closed", "--replicas=0", "--web=closed.internal:80", "busybox")
    try:
        open_route(page, f"services/{id.stdout.strip()}")
        button(page, "Maintenance").click()
        button(page, "Turn on").click()
        expect(button(page, "End maintenance")).to_be_visible()
        assert shoald.call_api("/services/closed")["Maintenance"]
        button(page, "End maintenance").click()
        expect(button(page, "Maintenance")).to_be_visible()
    finally:
        shoald.shoal("service", "rm", "closed")


def test_draft_survives_navigation(page: Page) -> None:
    page.get_by_label("Compose file").fill("services:")
    page.get_by_label("Compose file").press("End")
    page.keyboard.press("Enter")
    page.keyboard.type("web:")
    page.get_by_role("link", name="Nodes").click()
    page.get_by_role("link", name="Stacks").click()
    page.get_by_role("navigation", name="Stacks").get_by_role("link", name="Deploy").click()
    expect(page.get_by_label("Compose file")).to_have_value("services:\n  web:")
