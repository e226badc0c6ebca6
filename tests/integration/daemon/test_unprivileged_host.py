"""Tests a daemon in a user namespace whose root is an ordinary user of the machine, as in unprivileged LXC."""

import shutil
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.unprivileged import USER_ID, user_session

pytestmark = pytest.mark.needs("newuidmap")

WITH_LOOPBACK = ("sh", "-c", 'ip link set lo up && exec "$@"', "sh")


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with user_session() as session, daemon("--registry", "localhost:5000", start=False, new=True) as shoald:
        shutil.chown(shoald.directory, USER_ID, USER_ID)
        shoald.start(through=(*session, "packaging/rootless", *WITH_LOOPBACK))
        shoald.docker("load", "--input", str(busybox_archive()))
        yield shoald


def import_file(shoald: Daemon, directory: Path, **attributes: object) -> tuple[int, str]:
    """Import an image with one file, and return the exit code and the output."""
    entry = tarfile.TarInfo("file")
    for name, value in attributes.items():
        setattr(entry, name, value)
    with tarfile.open(directory / "image.tar", "w") as archive:
        archive.addfile(entry)
    result = shoald.docker_result("import", str(directory / "image.tar"))
    return result.returncode, result.stdout + result.stderr


def test_daemon_runs_and_commits_containers_in_a_user_namespace(shoald: Daemon) -> None:
    for base, image, script in (
        ("busybox", "filled", "mkdir /data && touch /data/old"),
        ("filled", "replaced", "rm -r /data && mkdir /data && touch /data/new"),
    ):
        shoald.docker("run", "--pull", "never", "--name", image, base, "sh", "-c", script)
        shoald.docker("commit", image, image)
    assert shoald.docker("run", "--pull", "never", "--rm", "replaced", "ls", "/data") == "new\n"
    assert shoald.root.stat().st_uid == USER_ID


def test_stack_is_built_resolves_names_and_passes_the_network_checks(shoald: Daemon, tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text("FROM busybox\nRUN echo hello >/index.html\nSTOPSIGNAL SIGKILL\n")
    compose_file = tmp_path / "compose.yaml"
    compose_file.write_text("name: app\nservices: {web: {build: ., command: httpd -f -h /, ports: ['8080:80']}}\n")
    deployed = shoald.shoal("up", "-f", str(compose_file), "--wait")
    assert deployed.returncode == 0, deployed.stderr

    container = shoald.docker("ps", "--quiet").strip()
    # Reopening standard output works only if it belongs to the user.
    assert shoald.docker("exec", "--user", "1000", container, "sh", "-c", "wget -qO- web >/dev/stdout") == "hello\n"
    doctor = shoald.shoal("doctor")
    assert "return path" not in doctor.stdout
    assert doctor.returncode == 0, doctor.stdout


def test_devices_in_a_layer_are_skipped(shoald: Daemon, tmp_path: Path) -> None:
    code, output = import_file(shoald, tmp_path, type=tarfile.CHRTYPE, devmajor=1, devminor=3)
    assert code == 0, output


def test_owner_outside_the_mapped_range_is_explained(shoald: Daemon, tmp_path: Path) -> None:
    code, output = import_file(shoald, tmp_path, uid=100_000)
    assert code == 1
    assert "belongs to 100000:0, which the daemon's user namespace does not map" in output
