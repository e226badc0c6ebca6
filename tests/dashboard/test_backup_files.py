"""Tests browsing a backup and downloading from it, in Chromium on a real manager."""

import os
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Download, Page, expect

from tests.dashboard.live_node import PHONE, button
from tests.harness.daemon import Daemon, daemon

INITIAL_ROUTE = "backups"  # opened by the `page` fixture
MARKUP_NAME = '<img src=x onerror=window.broken=1> "é"; 100% #&+.html'
MANY = 300  # files; enough for a virtualized table


def back_up_to(node: Daemon, repository: Path) -> None:
    target = repository.name
    for command in (("target", "add", target, str(repository)), ("backup", "data", "--to", target)):
        result = node.shoal("volume", *command)
        assert result.returncode == 0, result.stderr


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon() as node:
        node.docker("swarm", "init", "--advertise-addr", node.address)
        root = Path(node.call_api("/volumes/create", method="POST", body={"Name": "data"})["Mountpoint"])
        (root / "photos").mkdir()
        for number in range(MANY):
            (root / f"photos/{number:03}.jpg").write_text(str(number))
        (root / MARKUP_NAME).write_text("<script>window.broken=2</script>")
        (root / "photo\u202egpj.exe").touch()
        (root / os.fsdecode(b"caf\xe9.txt")).touch()
        (root / "latest").symlink_to("photos")
        (root / "video.mp4").write_bytes(os.urandom(1 << 20))
        back_up_to(node, node.directory / "spare")
        yield node


def download(page: Page, name: str) -> Download:
    with page.expect_download() as started:
        button(page, name).click()
    return started.value


def test_file_and_directory_are_downloaded(page: Page) -> None:
    page.get_by_role("button", name="Files in").click()
    files = page.get_by_role("table", name="Files")
    expect(files).to_contain_text(MARKUP_NAME)
    expect(files).to_contain_text("photo\\u202egpj.exe")
    expect(button(page, "Download latest")).to_have_count(0)

    file = download(page, f"Download {MARKUP_NAME}")
    assert file.suggested_filename.endswith("; 100% #&+.html")
    assert file.path().read_text() == "<script>window.broken=2</script>"

    button(page, "photos/").click()
    expect(button(page, "Download 000.jpg")).to_be_visible()
    directory = download(page, "Download all")
    assert directory.suggested_filename == "photos.tar"
    with tarfile.open(directory.path()) as archive:
        assert len(archive.getnames()) == MANY + 1
        assert archive.extractfile("photos/007.jpg").read() == b"7"

    button(page, "data/").click()
    expect(files).to_contain_text(MARKUP_NAME)


def test_last_file_of_a_long_directory_can_be_reached_on_a_phone(page: Page) -> None:
    page.set_viewport_size(PHONE)
    expect(page.get_by_role("button", name="Restore")).to_be_in_viewport(ratio=1)
    page.get_by_role("button", name="Files in").click()
    button(page, "photos/").click()
    expect(button(page, "Download 000.jpg")).to_be_in_viewport(ratio=1)

    page.locator(".backups-files").evaluate("list => list.scrollTo(0, list.scrollHeight)")
    expect(button(page, f"Download {MANY - 1}.jpg")).to_be_in_viewport()


def test_incomplete_listing_is_an_error(page: Page) -> None:
    page.route("**/volumes/files", lambda route: route.fulfill(body='{"Files":[]}\n'), times=1)
    page.get_by_role("button", name="Files in").click()
    expect(page.get_by_text("before the list was complete")).to_be_visible()
    expect(button(page, "Download all")).to_be_disabled()


def test_name_that_is_not_utf8_is_explained_before_any_download(page: Page) -> None:
    page.get_by_role("button", name="Files in").first.click()
    button(page, "Download caf\N{REPLACEMENT CHARACTER}.txt").click()
    expect(page.get_by_text("its name is not valid UTF-8: download its parent directory")).to_be_visible()


def test_browser_discards_a_download_that_breaks(page: Page, shoald: Daemon) -> None:
    repository = shoald.directory / "worn"
    back_up_to(shoald, repository)
    pack = max(repository.glob("data/*/*"), key=lambda path: path.stat().st_size)
    pack.write_bytes(bytes(pack.stat().st_size))

    page.reload()
    page.get_by_role("combobox", name="Target").select_option("worn")
    page.get_by_role("button", name="Files in").click()
    assert download(page, "Download video.mp4").failure()
