"""Tests that removals which the command line stops need consent in the dashboard too, against a mock server."""

from playwright.sync_api import Page, expect

from tests.dashboard.live_node import button, consent_checkbox

TAG = {"tag": "1.0", "digest": "sha256:ab", "size": 1, "media_type": "", "at": None}
REFERENCE = {"Resource": "localhost:5000/app:1.0", "Kind": "service", "ID": "service0000", "Name": "shop_web"}


def remove_after_consent(page: Page, harm: str, url: str, name: str = "") -> None:
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_role("alert")).to_contain_text(harm)
    expect(button(dialog, "Remove")).to_be_disabled()
    if name:
        dialog.get_by_label(f"Type {name} to confirm").fill(name)
    else:
        consent_checkbox(dialog).check()
    with page.expect_request(url) as sent:
        button(dialog, "Remove").click()
    assert sent.value.method == "DELETE"


def test_removing_a_node_with_the_only_copy_needs_consent_each_time(visit, serve):
    server = serve(200)
    node = server.mock.cluster["nodes"][-1]["id"]
    harm = "volume data has no other copy"
    server.mock.responses[f"/shoal/v1/cluster/node-data/{node}"] = {"Warnings": [harm]}
    page = visit(f"{server.address}#/nodes/{node}")
    button(page, "Remove").click()
    consent_checkbox(page).check()
    button(page, "Cancel").click()

    button(page, "Remove").click()
    remove_after_consent(page, harm, f"**/nodes/{node}")


def test_removing_an_image_that_is_needed_takes_its_typed_name(visit, serve):
    server = serve(12)
    responses = server.mock.responses
    responses["/shoal/v1/registry/tags"] = [TAG]
    responses["/shoal/v1/cluster/references"] = [REFERENCE | {"Reason": "rollback"}]
    page = visit(f"{server.address}#/images/app")
    dialog = page.get_by_role("dialog")
    button(page, "Remove 1.0").click()
    expect(dialog).to_contain_text("needed to roll back shop_web")
    dialog.get_by_label("Type 1.0 to confirm").fill("1")
    expect(button(dialog, "Remove")).to_be_disabled()
    button(dialog, "Cancel").click()

    responses["/shoal/v1/cluster/references"] = [REFERENCE | {"Reason": "spec"}]
    button(page, "Remove 1.0").click()
    remove_after_consent(page, "shop_web will fail to start", "**/registry/manifests?*", name="1.0")
