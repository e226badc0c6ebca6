"""Tests the notice of an outdated image and its Upgrade button, on a real node."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.dashboard.live_node import open_route
from tests.harness.base_images import MovingBase, read_base_label, serve_registry
from tests.harness.daemon import Daemon, daemon
from tests.harness.outdated_images import DAEMON_FLAGS, OutdatedStack

INITIAL_ROUTE = ""


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon(*DAEMON_FLAGS) as instance:
        yield instance


def test_buttons_upgrade_an_image_and_a_base_in_a_followed_stack(shoald: Daemon, page: Page, tmp_path: Path) -> None:
    with serve_registry(shoald) as registry:
        stack = OutdatedStack(shoald, MovingBase(registry), tmp_path)
        stack.declare(db={"image": stack.base.name, "volumes": ["data:/data"]}, web={"build": "."})
        with stack.follow():
            old = stack.image("db")
            stack.base.publish(2)
            stack.check()

            notice = page.locator(".findings li", has_text=f"service {stack.name}_db has data")
            notice.get_by_role("button", name="Upgrade").click()
            dialog = page.get_by_role("dialog")
            expect(dialog).to_contain_text("back up the data first")
            dialog.get_by_role("checkbox").check()
            dialog.get_by_role("button", name="Upgrade").click()
            expect(notice).to_have_count(0)
            assert stack.image("db") != old
            assert [*stack.notices()] == ["web"]

            open_route(page, f"services/{shoald.call_api(f'/services/{stack.name}_web')['ID']}")
            page.get_by_role("button", name="Upgrade").click()
            dialog.get_by_role("button", name="Upgrade").click()
            expect(page.get_by_text(f"Upgrading service {stack.name}_web")).to_be_visible()
            expect(page.get_by_text("can get a newer base image")).to_have_count(0)
            assert read_base_label(shoald, stack.image("web")) == "amd64 2"
