"""Takes the manual's dashboard screenshots from a lab that runs two sample stacks. Run it with `dashboard/picture`."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace

from playwright.sync_api import Page, expect

from examples.lab.cluster import Cluster
from examples.lab.hosts import REPO, Lab
from examples.lab.layout import Blueprint, Folder, LabError
from tests.dashboard.browser import chromium
from tests.dashboard.live_node import open_dashboard, open_route
from tests.harness.images import archive, busybox_layer

SHOP, NEWSLETTER = (Path(__file__).with_name(name) for name in ("shop.yaml", "newsletter.yaml"))
IMAGES = (
    "nginx:1.29",
    "postgres:17.6",
    "redis:8.2",
    "registry.example/shop/api:4.12.0",
    "registry.example/shop/cart:2.3.1",
    "registry.example/shop/cart:2.4.0",
    "registry.example/shop/mail:1.8.0",
    "registry.example/shop/payments:3.0.4",
    "registry.example/shop/search:5.1.2",
    "registry.example/shop/web:4.12.0",
)
VIEWPORT = {"width": 1280, "height": 800}
TIMEOUT = 180_000  # ms
CHART_WARMUP = 60_000  # ms, so that the charts have data


@contextmanager
def shop_cluster(name: str, managers: int, workers: int) -> Iterator[Lab]:
    """Start a lab cluster and deploy the sample stacks. The shop gets two revisions."""
    lab = Lab.up(Folder.named(name), Blueprint(managers=managers, workers=workers))
    try:
        Cluster(lab.hosts).form()
        with TemporaryDirectory() as directory:
            file = Path(directory, "images.tar")
            file.write_bytes(archive([busybox_layer()], IMAGES))
            lab.load(file)
        first = lab.managers[0]
        for host in lab.workers:
            first.docker("node", "update", "--label-add", "disk=ssd", host.name)
        shop = SHOP.read_text()
        compose_file = lab.folder.path / "compose.yaml"  # outside this repository, whose commit would be shown
        for text in (shop, shop.replace("cart:2.3.1", "cart:2.4.0").replace("LOG_LEVEL: info", "LOG_LEVEL: warn")):
            compose_file.write_text(text)
            first.shoal("up", "--wait", "--file", str(compose_file), "--project-name", "shop", timeout=600)
        compose_file.write_text(NEWSLETTER.read_text())
        with suppress(LabError):  # the command reports the failing service
            first.shoal("up", "--detach", "--file", str(compose_file), "--project-name", "newsletter")
        yield lab
    finally:
        lab.down()


def take_screenshots(page: Page) -> None:
    """Take screenshots of the overview and of the stack's logs."""
    page.set_viewport_size(VIEWPORT)
    open_route(page, "services")
    expect(page.get_by_role("row").filter(has_text="running", has_not_text="newsletter")).to_have_count(
        8, timeout=TIMEOUT
    )
    open_route(page, "")
    expect(page.get_by_role("region", name="Problems").get_by_text("its tasks keep failing")).to_be_visible(
        timeout=TIMEOUT
    )
    page.wait_for_timeout(CHART_WARMUP)
    page.screenshot(path=REPO / "docs/dashboard.png")
    open_route(page, "logs?stack=shop")
    expect(page.locator(".logs-line.warn").first).to_be_visible(timeout=TIMEOUT)
    page.screenshot(path=REPO / "docs/dashboard-logs.png")


if __name__ == "__main__":
    with (
        shop_cluster("picture", 3, 3) as lab,
        chromium() as browser,
        open_dashboard(browser, SimpleNamespace(url=lab.managers[0].url)) as page,
    ):
        take_screenshots(page)
