"""Tests that this version reads all data written by released versions. tests/data/ holds a node's root directory and a backup
from each release.
"""

import io
import json
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from examples.lab.cluster import Cluster
from examples.lab.host import Host
from tests.data.make_root import make_build_context
from tests.harness.lab import service_containers
from tests.harness.release import lab_at_time
from tests.harness.wait import until

DATA = Path(__file__).parents[2] / "data"
RELEASES = sorted(path.name.removeprefix("backup-") for path in DATA.glob("backup-*"))


@pytest.fixture(scope="module", params=RELEASES)
def hosts(request: pytest.FixtureRequest) -> Iterator[tuple[Host, Host]]:
    """Provide two hosts: one started from the stored root directory, and a fresh one with the backup at /tmp/backup."""
    with tarfile.open(DATA / f"root-{request.param}.tar.xz") as files:
        written_at = int(max(member.mtime for member in files))
    with lab_at_time(written_at + 60, managers=2, workers=0, disk=1 << 28) as cluster_lab:
        old, fresh = cluster_lab.hosts
        for host, name, target in ((old, "root", "/tmp/root"), (fresh, "backup", "/tmp/backup")):
            [source] = DATA.glob(f"{name}-{request.param}*")
            with open(source, "rb") as file:
                subprocess.run(host.command("tee", target), stdin=file, stdout=subprocess.DEVNULL, check=True)
        old.run("tar", "--xattrs", "--xattrs-include=*", "--numeric-owner", "-C", "/var/lib/shoal", "-xJf", "/tmp/root")
        for host in cluster_lab.hosts:
            host.start()
        # The stored state still lists the tasks from before the power cut as running, so wait for their containers.
        until(lambda: len(service_containers(old, "web")) == 2, "the service's tasks start again", timeout=60)
        until(lambda: old.docker("logs", "kept").count("\n") == 2, "the container starts again")
        yield old, fresh


def _read_container_file(host: Host, path: str) -> bytes:
    result = subprocess.run(["docker", "-H", host.url, "cp", path, "-"], capture_output=True, check=True)
    with tarfile.open(fileobj=io.BytesIO(result.stdout)) as tar:
        member = tar.extractfile(tar.next() or "")
        assert member is not None
        return member.read()


def test_containers_from_released_version_are_restored(hosts: tuple[Host, Host]) -> None:
    host, _ = hosts
    running = json.loads(host.docker("inspect", "kept"))[0]
    assert running["State"]["Running"], running["State"]
    assert running["Config"]["Hostname"] == "kept"
    assert "WORD=stored" in running["Config"]["Env"]
    assert running["HostConfig"]["Memory"] == 64 << 20
    assert running["HostConfig"]["PortBindings"] == {"80/tcp": [{"HostIp": "", "HostPort": "8088"}]}
    assert list(running["NetworkSettings"]["Networks"]) == ["near"]
    assert _read_container_file(host, "kept:/data/first") == b"1\n"
    assert host.docker("logs", "kept").splitlines() == ["stored words"] * 2
    exited = json.loads(host.docker("inspect", "over"))[0]
    assert (exited["State"]["Status"], exited["State"]["ExitCode"]) == ("exited", 137)
    assert exited["Config"]["Healthcheck"]["Test"] == ["CMD-SHELL", "/tiny"]
    assert host.docker("logs", "over") == "stored words\n"


def test_images_and_volumes_from_released_version_are_usable(hosts: tuple[Host, Host]) -> None:
    host, _ = hosts
    tags = set(host.docker("images", "--format", "{{.Repository}}:{{.Tag}}").split())
    assert {"tiny:latest", "committed:latest", "localhost:5000/built:1"} <= tags
    assert host.docker("volume", "inspect", "-f", "{{.Labels.kept}}", "data") == "yes\n"
    host.docker("rmi", "localhost:5000/built:1")
    host.docker("pull", "localhost:5000/built:1")  # the registry's blobs were stored too
    assert host.docker("image", "inspect", "-f", "{{.Config.Labels.built}}", "localhost:5000/built:1") == "yes\n"
    context = make_build_context("FROM tiny\nCOPY note /note\nLABEL built=yes\n")
    curl = ["curl", "-sS", "--fail", "--unix-socket", host.url[7:], "--data-binary", "@-", "http://d/build?t=again"]
    result = subprocess.run(
        [*curl, "-H", "Content-Type: application/x-tar"], input=context, capture_output=True, check=True
    )
    assert b"Successfully built" in result.stdout
    assert b"Using cache" not in result.stdout  # results that releases up to 0.6.0 cached may be wrong


def test_cluster_state_from_released_version_is_intact(hosts: tuple[Host, Host]) -> None:
    host, _ = hosts
    Cluster([host]).until_running("web", 2)
    services = set(host.docker("service", "ls", "--format", "{{.Name}} {{.Replicas}}").splitlines())
    assert {"web 2/2", "last 0/0"} <= services
    assert host.docker("service", "inspect", "-f", "{{.Spec.Labels.changed}}", "web") == "yes\n"
    task = host.docker("ps", "-q", "--filter", "name=web.1").split()[0]
    assert _read_container_file(host, f"{task}:/etc/settings") == b"colour = blue\n"
    assert _read_container_file(host, f"{task}:/run/secrets/password") == b"hunter2"
    assert host.docker("node", "inspect", "-f", "{{.Spec.Labels.zone}}", "self") == "a\n"
    assert json.loads(host.docker("info", "-f", "{{json .Swarm.Cluster.Spec.Orchestration}}")) == {
        "TaskHistoryRetentionLimit": 3
    }
    networks = json.loads(host.docker("network", "inspect", "near", "far", "sealed"))
    assert [network["Driver"] for network in networks] == ["bridge", "overlay", "overlay"]
    assert networks[0]["EnableIPv6"]
    assert networks[0]["Labels"] == {"kind": "local"}
    assert "encrypted" in networks[2]["Options"]


def test_backup_from_released_version_can_be_restored(hosts: tuple[Host, Host]) -> None:
    _, host = hosts
    passphrase, backup = host.root / "tmp/words", host.root / "tmp/backup"
    passphrase.write_text("words")
    host.shoal("cluster", "restore", "--advertise-addr", host.ip, "--passphrase-file", str(passphrase), str(backup))
    assert {"web", "job"} <= set(host.docker("service", "ls", "--format", "{{.Name}}").split())
    assert host.docker("secret", "inspect", "-f", "{{.Spec.Labels.a}}", "password") == "b\n"
