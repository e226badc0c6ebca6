"""Tests that a container does not start with the read-only root that overlayfs falls back to."""

from tests.harness.daemon import Daemon


def test_container_does_not_start_until_its_root_is_writable(shoald: Daemon) -> None:
    id = shoald.docker("create", "busybox", "touch", "/file").strip()
    # As on a full disk, overlayfs cannot create its work directory: it does not delete leftovers of this depth.
    (work,) = shoald.root.glob(f"**/{id}/work")
    leftover = work / "work/a/b/c"
    leftover.mkdir(parents=True)
    assert "cannot mount the container's root file system as writable" in shoald.docker_result("start", id).stderr

    leftover.rmdir()
    shoald.docker("start", id)
    assert shoald.docker("wait", id).strip() == "0"
