"""Tests that the pages and commands for volumes and backups cover a worker too, in Chromium on two nodes."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from playwright.sync_api import Locator, Page, expect

from examples.lab.layout import LabError
from tests.dashboard.live_node import button, open_route
from tests.dashboard.two_nodes import SignIn, TwoNodes, sleeper
from tests.harness.wait import until

VOLUMES_PATH = "/shoal/v1/cluster/volumes"
TARGETS_PATH = "/shoal/v1/volumes/targets"
WAIT_FOR_PERMISSION = "sh -c 'touch /data/waiting; until [ -e /data/proceed ]; do sleep 0.2; done'"
RECORD_PROCESSES = "sh -c 'ps >/data/processes'"


@pytest.fixture(scope="module", autouse=True)
def targets(two_nodes: TwoNodes) -> None:
    for name in ("archive", "disk"):
        two_nodes.call_api(TARGETS_PATH, "POST", body={"Name": name, "Repository": f"/var/lib/backups-{name}"})


def find_volume(two_nodes: TwoNodes, name: str) -> dict[str, Any]:
    listed = two_nodes.call_api(VOLUMES_PATH, nodes="1", sizes="0")["Volumes"]
    return next((volume for volume in listed if volume["Name"] == name), {})


def find_row(page: Page, table: str, text: str) -> Locator:
    return page.get_by_role("table", name=table).get_by_role("row").filter(has_text=text).first


def run_on_worker(two_nodes: TwoNodes, name: str, *flags: str) -> None:
    two_nodes.worker.docker("run", "-d", "--name", name, "--stop-signal", "KILL", *flags, "busybox", "sleep", "1d")


def confirm_removal(page: Page) -> None:
    button(page, "Remove").click()
    button(page.get_by_role("dialog"), "Remove").click()


@contextmanager
def worker_down(two_nodes: TwoNodes) -> Iterator[None]:
    def is_down() -> bool:
        return "down" in [node["Status"]["State"] for node in two_nodes.call_api("/nodes")]

    two_nodes.worker.stop()
    try:
        until(is_down, "the worker is down")
        yield
    finally:
        two_nodes.worker.start()
        two_nodes.lab.cluster.until_ready()


def test_volume_of_a_container_on_a_worker_is_in_use(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    two_nodes.manager.docker("network", "create", "--driver", "overlay", "--attachable", "backend")
    run_on_worker(two_nodes, "cache", "-v", "cached:/data", "--network", "backend")
    two_nodes.worker.docker("exec", "cache", "dd", "if=/dev/zero", "of=/data/file", "bs=1M", "count=3")
    alice = sign_in("alice", route="volumes/cached")
    bob = sign_in("bob", role="view", route="volumes")

    expect(find_row(bob, "Volumes", "cached")).to_contain_text(re.compile("3 MiB.*cache on worker1"))
    expect(alice.locator("main")).to_contain_text("3 MiB, measured")
    expect(alice.locator("main")).to_contain_text("only worker1 itself can back it up")
    expect(button(alice, "Remove")).to_have_count(0)
    expect(button(alice, "Back up")).to_have_count(0)
    assert "cache on worker1" in two_nodes.manager.shoal("volume", "ls", "--cluster")
    with pytest.raises(LabError, match="in use by container cache on node worker1"):
        two_nodes.manager.shoal("volume", "rm", "--cluster", "cached")
    assert find_volume(two_nodes, "cached")["Removing"] == []

    open_route(bob, "networks")
    expect(find_row(bob, "Networks", "backend")).to_contain_text("on worker1")

    open_route(alice, "volumes")
    button(alice, "Create").click()
    dialog = alice.get_by_role("dialog")
    dialog.get_by_label("Name").fill("cached")
    button(dialog, "Create").click()
    expect(dialog).to_contain_text("volume cached already exists on worker1")
    assert "cached" not in two_nodes.manager.docker("volume", "ls", "-q")

    two_nodes.worker.docker("rm", "-f", "cache")
    open_route(alice, "volumes/cached", fresh=True)
    confirm_removal(alice)
    expect(alice.get_by_text("Removed cached.")).to_be_visible()
    assert "cached" not in two_nodes.worker.docker("volume", "ls", "-q")


def test_backup_on_a_worker_is_canceled_listed_and_outlives_its_volume(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    service = sleeper(node="worker1", volumes=["data:/data"])
    volume = {"x-shoal": {"pre_copy": WAIT_FOR_PERMISSION, "post_copy": RECORD_PROCESSES}}
    two_nodes.deploy("shop", {"services": {"db": service}, "volumes": {"data": volume}})
    data = (
        two_nodes.worker.root
        / two_nodes.worker.docker("volume", "inspect", "-f", "{{.Mountpoint}}", "shop_data").strip()[1:]
    )
    (data / "rows").write_bytes(bytes(2 << 20))
    alice = sign_in("alice", route="volumes/shop_data")
    dialog = alice.get_by_role("dialog")

    def start_backup() -> None:
        button(alice, "Back up").click()
        dialog.get_by_label("Backup target").select_option("disk")
        button(dialog, "Back up").click()

    start_backup()
    until((data / "waiting").exists, "the backup has started")
    until(lambda: find_volume(two_nodes, "shop_data")["Saving"], "the worker reports the backup")
    button(dialog, "Cancel backup").click()
    expect(alice.get_by_text("Canceled the backup of shop_data.")).to_be_visible()
    until(lambda: not find_volume(two_nodes, "shop_data")["Saving"], "the worker has stopped the backup")
    until(lambda: (data / "processes").exists() and "PID" in (data / "processes").read_text(), "post_copy has run")
    assert "proceed" not in (data / "processes").read_text(), "pre_copy must end before post_copy starts"

    (data / "proceed").touch()
    start_backup()
    expect(find_row(alice, "Backups", "disk")).to_contain_text("2 MiB")
    expect(alice.get_by_role("button", name="Files in")).to_have_count(1)
    expect(alice.locator("main")).to_contain_text("Last backup")

    two_nodes.manager.shoal("stack", "rm", "shop")
    until(lambda: not find_volume(two_nodes, "shop_data")["Containers"], "the task's container is deleted")
    two_nodes.manager.shoal("volume", "rm", "--cluster", "shop_data")
    assert re.search(r"shop_data +worker1.* 2.1 ?MB", two_nodes.manager.shoal("volume", "snapshots", "disk"))

    carol = sign_in("carol", route="volumes/shop_data")
    expect(carol.get_by_text("Volume not found")).to_be_visible()
    carol.get_by_role("button", name="Restore").click()
    button(carol.get_by_role("dialog"), "Restore").click()
    expect(carol.get_by_text("Restored shop_data.")).to_be_visible()
    assert (data / "rows").stat().st_size == 2 << 20


def test_backup_in_another_nodes_directory_is_restored_there(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    two_nodes.manager.docker("volume", "create", "moved")
    two_nodes.manager.shoal("volume", "backup", "moved", "--to", "archive")
    two_nodes.manager.shoal("volume", "rm", "--cluster", "moved")
    two_nodes.worker.docker("volume", "create", "moved")

    alice = sign_in("alice", route="volumes/moved")
    alice.get_by_role("button", name="Restore").click()
    dialog = alice.get_by_role("dialog")
    expect(dialog).to_contain_text("in a directory on manager1, which worker1 cannot read")
    expect(button(dialog, "Replace data")).to_have_count(0)
    button(dialog, "Restore").click()
    expect(alice.get_by_text("Restored moved-restored.")).to_be_visible()


def test_node_that_is_down_is_named_and_keeps_a_mounted_volume(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    run_on_worker(two_nodes, "keeper", "-v", "mounted:/data")
    two_nodes.worker.docker("volume", "create", "spare")
    until(lambda: "spare" in str(two_nodes.call_api(VOLUMES_PATH)), "the worker has reported its volumes")
    alice = sign_in("alice", route="volumes")
    bob = sign_in("bob", role="view", route="volumes")

    with worker_down(two_nodes):
        expect(bob.locator("main")).to_contain_text("Cannot query node worker1")
        expect(find_row(bob, "Volumes", "mounted")).to_contain_text("unknown")
        open_route(alice, "backups")
        expect(alice.locator("main")).to_contain_text("Its backups in disk are not listed")
        with pytest.raises(LabError, match="cannot query the backups on node worker1"):
            two_nodes.manager.shoal("volume", "snapshots", "disk", "mounted")

        open_route(alice, "volumes/mounted")
        confirm_removal(alice)
        expect(alice.locator(".toasts")).to_contain_text("pending until node worker1 responds")
        two_nodes.manager.shoal("volume", "rm", "--cluster", "spare")
        expect(find_row(bob, "Volumes", "mounted")).to_contain_text("removal pending")
        assert "removal pending on worker1" in two_nodes.manager.shoal("volume", "ls", "--cluster")

    until(lambda: not find_volume(two_nodes, "spare"), "the worker has removed the unused volume")
    until(lambda: not find_volume(two_nodes, "mounted")["Removing"], "the worker has declined the other removal")
    expect(find_row(bob, "Volumes", "mounted")).to_contain_text("keeper on worker1")

    two_nodes.worker.docker("rm", "-f", "keeper")
    two_nodes.worker.docker("volume", "create", "later")
    two_nodes.manager.shoal("volume", "rm", "--cluster", "later")  # a node attempts all requests together
    assert "mounted" in two_nodes.worker.docker("volume", "ls", "-q")


def test_target_is_edited_and_removed(two_nodes: TwoNodes, sign_in: SignIn) -> None:
    target = {"Name": "old", "Repository": "/var/lib/backups-old", "Env": ["FIRST=1", "SECOND=2"]}
    two_nodes.call_api(TARGETS_PATH, "POST", body=target)
    alice = sign_in("alice", route="targets")
    dialog = alice.get_by_role("dialog")

    button(alice, "Edit old").click()
    dialog.get_by_label("New credentials").fill("THIRD=3")
    dialog.get_by_label("Remove FIRST").check()
    button(dialog, "Verify and save").click()
    expect(find_row(alice, "Backup targets", "backups-old")).to_contain_text("SECOND, THIRD")

    button(alice, "Remove old").click()
    dialog.get_by_label("Type old to confirm").fill("old")
    button(dialog, "Remove").click()
    expect(alice.get_by_text("Removed old.")).to_be_visible()
    assert [each["Name"] for each in two_nodes.call_api(TARGETS_PATH)] == ["archive", "disk"]
