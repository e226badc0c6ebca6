"""Tests `docker cp`, diff, export and commit on real containers."""

import http.client
import io
import json
import os
import signal
import socket
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness import sparse_files
from tests.harness.daemon import Daemon
from tests.harness.docker_version import requires_docker_23
from tests.harness.machine import run
from tests.harness.wait import until


@pytest.fixture(scope="module")
def container(shoald: Daemon) -> Iterator[str]:
    shoald.docker("volume", "create", "filed")
    shoald.docker(
        "run", "-d", "--name", "files", "-v", "filed:/vol", "-v", "/usr/share:/ro:ro", "busybox", "sleep", "10000"
    )
    yield "files"
    shoald.remove_containers("files")
    shoald.docker("volume", "rm", "filed")


@pytest.fixture(params=["running", "stopped"])
def target_container(shoald: Daemon, container: str, request: pytest.FixtureRequest) -> str:
    shoald.status(f"/containers/{container}/{'start' if request.param == 'running' else 'kill'}")
    return container


@pytest.fixture
def source(tmp_path: Path) -> Path:
    directory = tmp_path / "folder"
    (directory / "sub").mkdir(parents=True)
    (directory / "sub/file").write_text("content")
    (directory / "link").symlink_to("sub/file")
    (directory / "sub/file").chmod(0o640)
    os.chown(directory / "sub/file", 1234, 1235)
    return directory


def exec_shell(shoald: Daemon, container: str, command: str) -> str:
    shoald.call_api(f"/containers/{container}/start", "POST")
    return shoald.docker("exec", container, "sh", "-c", command).strip()


def test_cp_round_trip_preserves_content_links_and_owner(
    shoald: Daemon, target_container: str, source: Path, tmp_path: Path
) -> None:
    for destination in ("/root", "/vol"):
        shoald.docker("cp", str(source), f"{target_container}:{destination}/copied")
        shoald.docker("cp", f"{target_container}:{destination}/copied", str(tmp_path / "back"))
        assert (tmp_path / "back/sub/file").read_text() == "content"
        assert (tmp_path / "back/link").readlink() == Path("sub/file")
        assert (
            exec_shell(shoald, target_container, f"stat -c '%u %g %a' {destination}/copied/sub/file") == "1234 1235 640"
        )
        exec_shell(shoald, target_container, f"rm -r {destination}/copied")
        subprocess.run(["rm", "-r", tmp_path / "back"], check=True)


def test_cp_supports_all_path_forms(shoald: Daemon, target_container: str, source: Path) -> None:
    shoald.docker("cp", f"{source}/.", f"{target_container}:/tmp")
    shoald.docker("cp", f"{source}/sub/file", f"{target_container}:/tmp/renamed")
    shoald.docker("cp", f"{source}/sub/file", f"{target_container}:/tmp/sub/")
    result = subprocess.run(
        ["docker", "-H", shoald.url, "cp", f"{target_container}:/tmp/.", "-"], capture_output=True, check=True
    )
    with tarfile.open(fileobj=io.BytesIO(result.stdout)) as tar:
        assert {name.removeprefix("./") for name in tar.getnames()} >= {"sub", "sub/file", "link", "renamed"}
    assert exec_shell(shoald, target_container, "cat /tmp/renamed") == "content"
    exec_shell(shoald, target_container, "rm -rf /tmp/*")


@pytest.mark.parametrize("running", [True, False])
def test_cp_of_root_excludes_proc_sys_and_dev_contents(shoald: Daemon, running: bool) -> None:
    shoald.launch("whole", "sleep", "1000")
    if not running:
        shoald.docker("kill", "whole")
    for path, first in (("/", "/"), ("/.", "./")):
        result = subprocess.run(
            ["docker", "-H", shoald.url, "cp", f"whole:{path}", "-"], capture_output=True, check=True
        )
        with tarfile.open(fileobj=io.BytesIO(result.stdout)) as tar:
            names = tar.getnames()
        assert {f"{first}{name}" for name in ("proc", "sys", "dev", "etc/passwd")} <= set(names)
        assert [name for name in names if name.startswith((f"{first}proc/", f"{first}sys/", f"{first}dev/null"))] == []
    shoald.remove_containers("whole")


@pytest.mark.parametrize(
    ("target", "message"),
    [
        pytest.param("/nowhere/x", "Could not find the file /nowhere in container files", marks=requires_docker_23),
        ("/etc/passwd/x", "extraction point is not a directory"),
        ("/ro/x", "read-only"),
    ],
)
def test_cp_to_unwritable_destination_fails(
    shoald: Daemon, target_container: str, source: Path, target: str, message: str
) -> None:
    result = shoald.docker_result("cp", str(source / "sub/file"), f"{target_container}:{target}")
    assert message in result.stderr


def test_file_does_not_overwrite_directory(shoald: Daemon, target_container: str) -> None:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        info = tarfile.TarInfo("etc")
        tar.addfile(info)
    path = f"/containers/{target_container}/archive?path=/&noOverwriteDirNonDir=true"
    response = put_archive(shoald, path, buffer.getvalue())
    assert 'cannot overwrite directory \\"/etc\\" with non-directory' in response
    assert "passwd" in exec_shell(shoald, target_container, "ls /etc")


def put_archive(shoald: Daemon, path: str, data: bytes) -> str:
    command = [
        "curl",
        "-sS",
        "-X",
        "PUT",
        "--data-binary",
        "@-",
        "--unix-socket",
        str(shoald.socket),
        f"http://d{path}",
    ]
    return subprocess.run(command, input=data, capture_output=True, check=True).stdout.decode()


def test_cp_resolves_symlinks_inside_the_container(
    shoald: Daemon, target_container: str, source: Path, tmp_path: Path
) -> None:
    secret = tmp_path / "secret"
    secret.write_text("of the host")
    exec_shell(
        shoald, target_container, f"ln -sfn / /root/up; ln -sf {secret} /root/secret; ln -sfn /nowhere /root/gone"
    )
    shoald.docker("cp", str(source / "sub/file"), f"{target_container}:/root/up/tmp/through")
    assert exec_shell(shoald, target_container, "cat /tmp/through") == "content"
    assert not Path("/tmp/through").exists()
    result = shoald.docker_result("cp", "-L", f"{target_container}:/root/secret", str(tmp_path / "stolen"))
    assert result.returncode == 1
    assert not (tmp_path / "stolen").exists()
    shoald.docker("cp", str(source / "sub/file"), f"{target_container}:/root/gone")
    assert exec_shell(shoald, target_container, "cat /nowhere") == "content"
    exec_shell(shoald, target_container, "rm -f /tmp/through /nowhere /root/up /root/secret /root/gone")


def test_cp_into_read_only_container_works_only_for_volumes(shoald: Daemon, source: Path) -> None:
    shoald.docker("run", "-d", "--name", "fixed", "--read-only", "-v", "/data", "busybox", "sleep", "1000")
    for _ in ("running", "stopped"):
        assert "read-only" in shoald.docker_result("cp", str(source), "fixed:/root").stderr
        shoald.docker("cp", str(source), "fixed:/data")
        shoald.docker("kill", "fixed", check=False)
    shoald.remove_containers("fixed")


def test_cp_archive_mode_uses_container_user_if_set(shoald: Daemon, source: Path) -> None:
    shoald.docker("run", "-d", "--name", "owned", "-u", "nobody", "busybox", "sleep", "1000")
    shoald.docker("cp", "-a", str(source), "owned:/tmp/mine")
    assert exec_shell(shoald, "owned", "stat -c '%u %g' /tmp/mine/sub/file") == "65534 65534"
    shoald.remove_containers("owned")
    shoald.launch("root", "sleep", "1000")
    os.chown(source / "sub" / "file", 77, 88)
    shoald.docker("cp", "-a", str(source), "root:/tmp/mine")
    assert exec_shell(shoald, "root", "stat -c '%u %g' /tmp/mine/sub/file") == "77 88"
    shoald.remove_containers("root")


def test_diff_export_commit(shoald: Daemon, tmp_path: Path) -> None:
    shoald.docker("run", "--name", "changed", "busybox", "sh", "-c", "rm /etc/group; echo x > /root/new; mkdir /made")
    assert shoald.docker("diff", "changed").split("\n")[:-1] == [
        "C /etc",
        "D /etc/group",
        "A /made",
        "C /root",
        "A /root/new",
    ]
    shoald.docker("export", "-o", str(tmp_path / "out.tar"), "changed")
    with tarfile.open(tmp_path / "out.tar") as tar:
        names = set(tar.getnames())
    assert {"root/new", "made", "bin/sh", "etc/passwd"} <= names
    assert "etc/group" not in names
    shoald.docker("commit", "-m", "why", "-a", "me", "-c", 'CMD ["ls", "/root"]', "changed", "team/changed:1")
    assert shoald.docker("run", "--rm", "team/changed:1").strip() == "new"
    assert "why" in shoald.docker("history", "team/changed:1")
    old, new = (json.loads(shoald.curl(f"/{version}/images/team/changed:1/json")) for version in ("v1.44", "v1.45"))
    assert (old["Container"], old["ContainerConfig"]["Image"]) == (
        shoald.docker("inspect", "-f", "{{.Id}}", "changed").strip(),
        "busybox",
    )
    assert not {"Container", "ContainerConfig"} & set(new)
    shoald.docker("rm", "changed")
    shoald.docker("rmi", "team/changed:1")


def test_container_resumes_after_commit(shoald: Daemon) -> None:
    shoald.launch("busy", "sleep", "1000")
    shoald.docker("commit", "busy", "busy:1")
    assert shoald.docker("inspect", "-f", "{{.State.Status}}", "busy").strip() == "running"
    assert exec_shell(shoald, "busy", "echo alive") == "alive"
    shoald.remove_containers("busy")
    shoald.docker("rmi", "busy:1")


def test_commit_succeeds_while_container_exits(shoald: Daemon) -> None:
    client = shoald.client()
    for _ in range(5):
        brief = client.containers.run("busybox", ["touch", "/made"], detach=True)
        image = brief.commit()
        brief.wait()
        brief.remove()
        image.remove(force=True)
    client.close()


def test_docker_py_archives(shoald: Daemon, container: str) -> None:
    client = shoald.client()
    try:
        chunks, status = client.containers.get(container).get_archive("/etc/passwd")
        with tarfile.open(fileobj=io.BytesIO(b"".join(chunks))) as tar:
            assert tar.getnames() == ["passwd"]
        assert (status["name"], status["linkTarget"]) == ("passwd", "")
        assert status["mode"] == 0o644
        assert client.containers.get(container).put_archive("/tmp", b"".join(_single_file_tar())) is True
    finally:
        client.close()
    assert exec_shell(shoald, container, "cat /tmp/py; rm /tmp/py") == "from python"


def _single_file_tar() -> Iterator[bytes]:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        info = tarfile.TarInfo("py")
        info.size = 11
        tar.addfile(info, io.BytesIO(b"from python"))
    yield buffer.getvalue()


@pytest.mark.parametrize("running", [True, False])
def test_archive_download_completes_after_container_removal(shoald: Daemon, running: bool) -> None:
    script = "for i in $(seq 30); do dd if=/dev/zero of=/big/$i bs=1M count=1 2>/dev/null; done; sleep 1000"
    shoald.docker("run", "-d", "--name", "going", "-v", "/big", "busybox", "sh", "-c", script)
    volume = Path(shoald.call_api("/containers/going/json")["Mounts"][0]["Source"])
    until(
        lambda: len(list(volume.iterdir())) == 30 and all(file.stat().st_size == 1 << 20 for file in volume.iterdir()),
        "all files are written",
    )
    root = shoald.root / "rootfs" / shoald.call_api("/containers/going/json")["Id"]
    volumes = _volumes(shoald)
    assert root.exists()
    if not running:
        shoald.docker("kill", "going")
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str(shoald.socket))
        client.sendall(b"GET /containers/going/archive?path=/big HTTP/1.0\r\nHost: d\r\n\r\n")
        file = client.makefile("rb")
        while file.readline().strip():
            pass
        first_chunk = file.read(1 << 16)
        shoald.docker("rm", "-f", "-v", "going")
        assert shoald.docker("ps", "-aq", "--filter", "name=going") == ""
        with tarfile.open(fileobj=io.BytesIO(first_chunk + file.read())) as tar:
            assert len([member for member in tar if member.size == 1 << 20]) == 30
    until(lambda: not root.exists(), "the root file system is removed after the download")
    until(lambda: len(volumes - _volumes(shoald)) == 1, "the anonymous volume is removed")


@pytest.mark.parametrize("killed", ["client", "helper"])
@pytest.mark.parametrize("endpoint", ["archive?path=/large", "export"])
def test_stalled_download_blocks_nothing_and_ends_with_its_peer(
    shoald: Daemon, container: str, endpoint: str, killed: str
) -> None:
    exec_shell(shoald, container, "test -e /large || dd if=/dev/urandom of=/large bs=1M count=16")
    _wait_until_helpers_exit(shoald)
    with socket.socket(socket.AF_UNIX) as client, http.client.HTTPResponse(client) as response:
        client.connect(str(shoald.socket))
        client.sendall(f"GET /containers/{container}/{endpoint} HTTP/1.1\r\nHost: d\r\n\r\n".encode())
        response.begin()
        (helper,) = until(
            lambda: [pid for pid in _file_helpers(shoald) if _written_bytes(pid) > 1 << 19], "a helper fills its pipe"
        )

        assert exec_shell(shoald, container, "echo responsive") == "responsive"
        assert 0 < _written_bytes(helper) < 4 << 20

        if killed == "helper":
            os.kill(helper, signal.SIGKILL)
            with pytest.raises(http.client.IncompleteRead):
                response.read()
    _wait_until_helpers_exit(shoald)


@pytest.mark.parametrize("killed", ["client", "helper"])
def test_upload_waits_for_a_stalled_helper_and_ends_with_its_peer(shoald: Daemon, container: str, killed: str) -> None:
    exec_shell(shoald, container, "true")
    _wait_until_helpers_exit(shoald)
    member = tarfile.TarInfo("upload")
    member.size = 1 << 30
    head = f"PUT /containers/{container}/archive?path=/vol HTTP/1.1\r\nHost: d\r\nContent-Length: {2 << 30}\r\n\r\n"
    with socket.socket(socket.AF_UNIX) as client, http.client.HTTPResponse(client) as response:
        client.connect(str(shoald.socket))
        client.sendall(head.encode() + member.tobuf())
        until(lambda: exec_shell(shoald, container, "ls /vol").split().count("upload"), "the extraction has started")
        (helper,) = _file_helpers(shoald)
        os.kill(helper, signal.SIGSTOP)

        client.settimeout(1)
        with pytest.raises(TimeoutError):
            client.sendall(b"x" * (16 << 20))
        client.settimeout(60)
        assert exec_shell(shoald, container, "echo responsive") == "responsive"

        os.kill(helper, signal.SIGKILL if killed == "helper" else signal.SIGCONT)
        if killed == "helper":
            response.begin()
            assert b"exited unexpectedly" in response.read()
    _wait_until_helpers_exit(shoald)
    exec_shell(shoald, container, "rm /vol/upload")


def _file_helpers(shoald: Daemon) -> list[int]:
    assert shoald.process is not None
    children = run("ps", "-ww", "-o", "pid,args", "--ppid", str(shoald.process.pid), check=False).splitlines()
    return [int(line.split()[0]) for line in children if "worker.images.child" in line]


def _wait_until_helpers_exit(shoald: Daemon) -> None:
    until(lambda: not _file_helpers(shoald), "all helper processes have exited")


def _written_bytes(pid: int) -> int:
    """Return 0 if the process has exited."""
    try:
        lines = Path(f"/proc/{pid}/io").read_text().splitlines()
    except (FileNotFoundError, ProcessLookupError):
        return 0
    return int(dict(line.split(": ") for line in lines)["wchar"])


def _volumes(shoald: Daemon) -> set[str]:
    return {volume["Name"] for volume in shoald.call_api("/volumes")["Volumes"]}


def test_shoal_cp_preserves_sparse_files(shoald: Daemon, target_container: str, tmp_path: Path) -> None:
    """The file is so large that copying its zeros would time out."""
    file = sparse_files.make_sparse_file(tmp_path / "disk", 200 << 30, {0: b"first", 77 << 30: os.urandom(100_000)})
    for args in ((str(file), f"{target_container}:/vol/"), (f"{target_container}:/vol/disk", str(tmp_path / "back"))):
        result = shoald.shoal("cp", *args)
        assert result.returncode == 0, result.stderr
    assert sparse_files.nonzero_pages(tmp_path / "back") == sparse_files.nonzero_pages(file)
    exec_shell(shoald, target_container, "rm /vol/disk")


def test_clients_without_sparse_support_receive_zeros(shoald: Daemon, container: str, tmp_path: Path) -> None:
    file = sparse_files.make_sparse_file(tmp_path / "disk", 32 << 20, {9 << 20: b"data"})
    shoald.docker("cp", str(file), f"{container}:/root/")
    assert int(exec_shell(shoald, container, "stat -c %b /root/disk")) * 512 < 2 << 20
    shoald.docker("cp", f"{container}:/root/disk", str(tmp_path / "back"))
    assert (tmp_path / "back").read_bytes() == file.read_bytes()
    with closing(shoald.client()) as client:
        archive = b"".join(client.api.get_archive(container, "/root/disk")[0])
    plain = subprocess.run(["busybox", "tar", "-xO", "disk"], input=archive, capture_output=True, check=True)
    assert plain.stdout == file.read_bytes()
    exec_shell(shoald, container, "rm /root/disk")
