"""Tests the overview's setup steps, and the compose lines that they show, against a mock server."""

import yaml
from playwright.sync_api import expect

from tests.dashboard.browser import PHONE
from tests.dashboard.live_node import button


def read_lines(page):
    return page.get_by_role("group", name="Lines to add").locator("pre").inner_text()


def test_steps_appear_on_an_empty_cluster_and_later_on_request(visit, serve):
    server = serve(12)
    mock = server.mock
    web = mock.cluster["services"][0] | {"urls": [], "ports": ["80:8000/tcp"]}
    worker = mock.cluster["services"][1] | {"name": "shop_worker", "stack": "shop"}
    shop = mock.cluster["stacks"][0]
    mock.cluster |= {"services": [], "tasks": [], "stacks": []}
    mock.responses |= {f"/services/{web['id']}": {"Spec": {}}}

    page = visit(server.address, **PHONE)
    steps = page.get_by_role("region", name="Get started")
    expect(steps.get_by_role("link", name="Connect a repository")).to_have_attribute("href", "#/connect")
    expect(steps.get_by_role("listitem").first).to_have_accessible_name("Backup target")
    expect(steps.get_by_role("listitem", name="Backup target")).to_contain_text("done")
    expect(steps.get_by_role("listitem", name="Application")).not_to_contain_text("done")
    assert page.evaluate("document.documentElement.scrollWidth <= screen.width")

    mock.cluster |= {"services": [web, worker], "stacks": [shop]}
    page.reload()
    page.get_by_role("link", name="Setup steps", exact=True).click()
    expect(steps.get_by_role("listitem", name="Application")).to_contain_text("done")
    button(steps, "Add a domain").click()
    page.get_by_role("textbox", name="Domain").fill("www.example.com")
    expect(page.get_by_role("dialog")).to_contain_text("address: www.example.com")
    route = {"address": "www.example.com", "port": 8000}
    lines = read_lines(page).replace("!reset []", "reset")
    assert yaml.safe_load(lines) == {"services": {"web": {"ports": "reset", "x-shoal": {"web": [route]}}}}
    page.keyboard.press("Escape")
    server.run_in_loop(lambda: mock.change(services=[web | {"urls": ["https://www.example.com"]}]))
    expect(steps.get_by_role("listitem", name="Domain")).to_contain_text("done")

    button(steps, "Schedule backups").click()
    expect(page.get_by_role("combobox", name="Volume").locator("option")).to_have_text(["shop_worker_data"])
    assert yaml.safe_load(read_lines(page))["x-shoal"]["paths"]["./data"]["backup"]["to"] == "offsite"
    page.keyboard.press("Escape")

    page.get_by_role("link", name="Hide setup steps").click()
    expect(steps).to_be_hidden()
