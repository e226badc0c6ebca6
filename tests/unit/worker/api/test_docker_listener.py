"""Only the installed daemon of a host without Docker takes Docker's socket path, and it never removes Docker's socket."""

import os
import socket
from pathlib import Path

import pytest

from common.settings import DaemonSettings
from shoal.install import docker_shim
from worker.api.docker_listener import DockerSocketListener
from worker.host.docker_socket import DockerSocketPath

INSTALLED = DaemonSettings(group=str(os.getgid()))


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> DockerSocketPath:
    monkeypatch.chdir(tmp_path)  # the length of a socket's path is limited
    Path("run").mkdir()
    return DockerSocketPath(Path())


def bind_as_docker(path: Path) -> int:
    """Replace the path as dockerd and systemd do, and return the new inode."""
    path.unlink(missing_ok=True)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
    return path.stat().st_ino


def test_clients_can_connect_before_the_api_is_served(path: DockerSocketPath) -> None:
    with DockerSocketListener(INSTALLED, path) as listener, socket.socket(socket.AF_UNIX) as client:
        client.connect(str(path.path))
        assert path.path.lstat().st_mode == 0o140660
        assert "/var/run/docker.sock" in listener.list_served_paths()
    assert os.listdir("run") == []


@pytest.mark.parametrize(
    "settings",
    [
        DaemonSettings(root=Path("/srv/second"), state=Path("/run/second")),
        DaemonSettings(hosts=["tcp://0.0.0.0:2376"]),
        DaemonSettings(hosts=["unix:///run/shoal/shoal.sock", "unix:///var/run/docker.sock"]),
    ],
)
def test_other_daemons_create_nothing(path: DockerSocketPath, settings: DaemonSettings) -> None:
    with DockerSocketListener(settings, path):
        assert os.listdir("run") == []


def test_second_daemon_leaves_the_socket_of_the_installed_one(path: DockerSocketPath) -> None:
    with DockerSocketListener(INSTALLED, path):
        with DockerSocketListener(DaemonSettings(state=Path("/run/second")), path) as second:
            assert second.list_served_paths() == []
        assert path.is_shoals()


@pytest.mark.parametrize(
    ("files", "is_claimed"),
    [
        (["usr/bin/dockerd"], False),
        (["snap/docker/current"], False),
        (["usr/lib/systemd/system/docker.service"], False),
        (["var/lib/docker/containers", "run/docker"], False),
        (["var/lib/docker/containers"], True),
        (["run/docker.sock"], True),
        (["run/docker.sock/file"], False),
    ],
)
def test_path_is_left_to_a_stopped_docker_but_not_to_its_remains(
    path: DockerSocketPath, files: list[str], is_claimed: bool
) -> None:
    for file in files:
        Path(file).mkdir(parents=True)
    with DockerSocketListener(INSTALLED, path):
        assert path.is_shoals() == is_claimed
        assert path.own_path.exists() == is_claimed


def test_dockers_socket_survives_a_stop_and_a_start(path: DockerSocketPath) -> None:
    with DockerSocketListener(INSTALLED, path):
        inode = bind_as_docker(path.path)
    with DockerSocketListener(INSTALLED, path) as listener:
        assert listener.list_served_paths() == []
    assert path.path.stat().st_ino == inode


def test_socket_of_a_killed_daemon_is_replaced(path: DockerSocketPath) -> None:
    path.claim(None, backlog=1).close()
    with DockerSocketListener(INSTALLED, path), socket.socket(socket.AF_UNIX) as client:
        assert client.connect_ex(str(path.path)) == 0


def test_claim_loses_against_a_docker_that_has_just_started(path: DockerSocketPath) -> None:
    inode = bind_as_docker(path.path)
    with pytest.raises(FileExistsError):
        path.claim(None, backlog=1)
    assert path.path.stat().st_ino == inode


@pytest.mark.parametrize(
    ("client", "shim", "is_claimed"),
    [
        ("usr/bin/docker", "", False),
        ("usr/local/bin/docker", "", False),
        ("usr/bin/docker", "refusing", False),
        ("usr/bin/docker", "working", True),
        ("", "refusing", True),
    ],
)
def test_path_is_left_to_dockers_client_until_an_admin_asks(
    path: DockerSocketPath, monkeypatch: pytest.MonkeyPatch, client: str, shim: str, is_claimed: bool
) -> None:
    monkeypatch.setattr(docker_shim, "SHIM_FILE", Path("usr/local/bin/docker"))
    if client:
        Path(client).parent.mkdir(parents=True)
        Path(client).touch()
    if shim:
        docker_shim.install_shim(runs_client=shim == "working")

    with DockerSocketListener(INSTALLED, path):
        assert path.path.exists() == is_claimed
