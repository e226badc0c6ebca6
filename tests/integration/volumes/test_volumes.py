"""Tests volumes through the Engine API with real containers."""

import json
from contextlib import closing
from pathlib import Path

import docker
import pytest
from docker.types import Mount

from tests.harness.daemon import Daemon
from tests.harness.docker_version import requires_docker_23
from tests.harness.images import archive, layer
from tests.harness.machine import run


def volume_names(shoald: Daemon, *options: str) -> set[str]:
    return set(shoald.docker("volume", "ls", "-q", *options).split())


def test_volume_create_inspect_list_and_remove(shoald: Daemon) -> None:
    shoald.docker("volume", "create", "--label", "a=b", "life")
    details = json.loads(shoald.docker("volume", "inspect", "life"))[0]
    assert (details["Driver"], details["Scope"], details["Labels"]) == ("local", "local", {"a": "b"})
    shoald.docker("run", "--rm", "-v", "life:/data", "busybox", "sh", "-c", "echo kept > /data/file")
    assert shoald.docker("run", "--rm", "-v", "life:/data:ro", "busybox", "cat", "/data/file").strip() == "kept"
    assert volume_names(shoald, "-f", "label=a=b") == {"life"}
    assert volume_names(shoald, "-f", "name=lif", "-f", "dangling=true") == {"life"}
    shoald.docker("volume", "rm", "life")
    assert "life" not in volume_names(shoald)


def test_volume_of_stopped_container_cannot_be_removed(shoald: Daemon) -> None:
    shoald.docker("volume", "create", "busy")
    container = shoald.docker("create", "-v", "busy:/x", "busybox").strip()
    result = shoald.docker_result("volume", "rm", "-f", "busy")
    assert f"remove busy: volume is in use - [{container}]" in result.stderr
    assert volume_names(shoald, "-f", "dangling=true") == set()
    shoald.call_api(f"/containers/{container}", "DELETE")
    shoald.docker("volume", "rm", "busy")


def test_new_volume_is_populated_from_image(shoald: Daemon) -> None:
    listing = shoald.docker("run", "--rm", "-v", "filled:/etc", "busybox", "cat", "/etc/passwd")
    assert "nobody" in listing
    empty = shoald.docker(
        "run", "--rm", "--mount", "type=volume,src=bare,dst=/home,volume-nocopy", "busybox", "ls", "/home"
    )
    assert empty == ""
    shoald.docker("volume", "rm", "filled", "bare")


def test_empty_subpath_is_populated_from_image(shoald: Daemon) -> None:
    shoald.docker("run", "--rm", "-v", "parts:/x", "busybox", "sh", "-c", "mkdir /x/one && ln -s / /x/out")
    mount_prefix = "type=volume,src=parts,dst=/etc,volume-subpath="
    assert "passwd" in shoald.docker("run", "--rm", "--mount", f"{mount_prefix}one", "busybox", "ls", "/etc").split()
    assert shoald.docker("run", "--rm", "-v", "parts:/x", "busybox", "ls", "/x/one/passwd") == "/x/one/passwd\n"
    missing = shoald.docker_result("run", "--rm", "--mount", f"{mount_prefix}none", "busybox", "true")
    assert (missing.returncode, "no such file or directory" in missing.stderr) == (127, True)
    shoald.docker("volume", "rm", "parts")


def test_subpath_cannot_escape_volume(shoald: Daemon) -> None:
    shoald.docker("run", "--rm", "-v", "links:/v", "busybox", "sh", "-c", "mkdir /v/a; ln -s a /v/in; ln -s / /v/out")
    mount_prefix = "type=volume,src=links,dst=/v,volume-subpath="
    shoald.docker("run", "--rm", "--mount", mount_prefix + "in", "busybox", "true")
    refused = shoald.docker_result("run", "--rm", "--mount", mount_prefix + "out", "busybox", "true")
    assert "path concatenation escapes the base directory: 'out' resolves outside the volume" in refused.stderr
    shoald.docker("volume", "rm", "links")


def test_tmpfs_options(shoald: Daemon) -> None:
    shoald.docker("volume", "create", "-o", "type=tmpfs", "-o", "device=tmpfs", "-o", "o=size=2m,uid=1000", "memory")
    output = shoald.docker("run", "--rm", "-v", "memory:/m", "busybox", "sh", "-c", "stat -c %u /m; df -m /m | tail -1")
    assert output.split()[0] == "1000"
    assert output.split()[2] == "2"
    for command, code in (("pwd", 0), ("no-such-program", 127)):
        assert shoald.docker_result("run", "--name", "user", "-v", "memory:/m", "busybox", command).returncode == code
        assert shoald.docker_result("start", "--attach", "user").returncode == min(code, 1), (
            "the volume can be mounted again"
        )
        assert str(shoald.root) + "/volumes" not in run("cat", "/proc/mounts"), (
            "the volume is still mounted although no running container uses it"
        )
        assert shoald.docker_result("volume", "rm", "memory").returncode == 1, (
            "a stopped container still references the volume"
        )
        shoald.remove_containers("user")
    shoald.docker("volume", "rm", "memory")


@requires_docker_23
def test_prune_removes_only_anonymous_volumes_by_default(shoald: Daemon) -> None:
    shoald.docker("volume", "create", "named")
    anonymous = shoald.docker("volume", "create").strip()
    container = shoald.docker("create", "-v", "/anon", "busybox").strip()
    used = volume_names(shoald) - {"named", anonymous}
    assert anonymous in shoald.docker("volume", "prune", "-f")
    assert volume_names(shoald) == {"named"} | used
    shoald.call_api(f"/containers/{container}", "DELETE")
    assert "named" in shoald.docker("volume", "prune", "-f", "-a")
    assert volume_names(shoald) == set()


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("create", "a/b"), "includes invalid characters for a local volume name"),
        (("create", "-d", "glusterfs", "x"), 'plugin "glusterfs" not found'),
        (("create", "-o", "type=tmpfs", "x"), 'missing required option: "device"'),
        (("create", "-o", "colour=red", "x"), 'invalid option: "colour"'),
        pytest.param(("rm", "nothing"), "no such volume", marks=requires_docker_23),
        pytest.param(("inspect", "nothing"), "no such volume", marks=requires_docker_23),
        (("ls", "-f", "colour=red"), "invalid filter 'colour'"),
    ],
)
def test_invalid_volume_commands_are_rejected(shoald: Daemon, arguments: tuple[str, ...], message: str) -> None:
    result = shoald.docker_result("volume", *arguments)
    assert message in result.stderr
    assert result.returncode != 0


def test_bind_volume_with_missing_source_fails_to_mount(shoald: Daemon) -> None:
    shoald.docker("volume", "create", "-o", "type=none", "-o", "device=/not/there", "-o", "o=bind", "broken")
    result = shoald.docker_result("run", "--rm", "-v", "broken:/x", "busybox", "true")
    assert "failed to mount local volume" in result.stderr
    shoald.docker("volume", "rm", "broken")


def test_rslave_bind_propagates_host_mounts_into_container(shoald: Daemon, tmp_path: Path) -> None:
    """A bind of a private mount can never show later mounts, so it is rejected instead of silently ignoring `rslave`."""
    (tmp_path / "inner").mkdir()
    bind = ("-v", f"{tmp_path}:/outer:rslave")
    run("mount", "--bind", "--make-private", str(tmp_path), str(tmp_path))
    try:
        refused = shoald.docker_result("run", "--rm", *bind, "busybox", "true")
        assert f"path {tmp_path} is mounted on {tmp_path} but it is not a shared or slave mount" in refused.stderr
        run("mount", "--make-shared", str(tmp_path))
        shoald.docker("run", "-d", "--name", "slave", *bind, "busybox", "sleep", "1000")
        run("mount", "-t", "tmpfs", "later", str(tmp_path / "inner"))
        (tmp_path / "inner" / "file").write_text("late")
        assert shoald.docker("exec", "slave", "cat", "/outer/inner/file") == "late"
        shoald.remove_containers("slave")
        run("umount", str(tmp_path / "inner"))
    finally:
        run("umount", "-R", str(tmp_path))


def test_rshared_bind_propagates_container_mounts_to_host(shoald: Daemon, tmp_path: Path) -> None:
    (tmp_path / "inner").mkdir()
    run("mount", "--bind", "--make-private", str(tmp_path), str(tmp_path))
    run("mount", "--make-shared", str(tmp_path))
    try:
        bind = ("--privileged", "-v", f"{tmp_path}:/outer:rshared")
        shoald.docker("run", "--rm", *bind, "busybox", "mount", "-t", "tmpfs", "of-a-container", "/outer/inner")
        assert f" {tmp_path}/inner " in Path("/proc/self/mountinfo").read_text()
        run("umount", str(tmp_path / "inner"))
    finally:
        run("umount", "-R", str(tmp_path))


def test_nonrecursive_bind_excludes_submounts(shoald: Daemon, tmp_path: Path) -> None:
    (tmp_path / "inner").mkdir()
    run("mount", "-t", "tmpfs", "below", str(tmp_path / "inner"))
    try:
        (tmp_path / "inner" / "file").touch()
        for options, expected in (("", "file\n"), (",bind-nonrecursive", ""), (",bind-nonrecursive,readonly", "")):
            mount = f"type=bind,src={tmp_path},dst=/outer{options}"
            assert shoald.docker("run", "--rm", "--mount", mount, "busybox", "ls", "/outer/inner") == expected
    finally:
        run("umount", str(tmp_path / "inner"))


def test_submounts_of_read_only_bind_stay_writable_before_api_1_44(shoald: Daemon, tmp_path: Path) -> None:
    (tmp_path / "inner").mkdir()
    run("mount", "-t", "tmpfs", "below", str(tmp_path / "inner"))
    try:
        for version in ("1.43", "1.44"):
            with closing(shoald.client(version=version)) as client:
                for options in (
                    {"volumes": [f"{tmp_path}:/x:ro"]},
                    {"mounts": [Mount("/x", str(tmp_path), "bind", True)]},
                ):
                    command = [
                        "sh",
                        "-c",
                        "touch /x/outer 2>/dev/null; touch /x/inner/file 2>/dev/null; ls /x /x/inner",
                    ]
                    listing = client.containers.run("busybox", command, remove=True, **options).decode()
                    assert "outer" not in listing
                    assert ("file" in listing) == (version == "1.43")
                (tmp_path / "inner" / "file").unlink(missing_ok=True)
    finally:
        run("umount", str(tmp_path / "inner"))


def test_bind_volume_keeps_owner_and_mode_of_host_directory(shoald: Daemon, tmp_path: Path) -> None:
    shoald.docker(
        "run",
        "--name",
        "owned",
        "busybox",
        "sh",
        "-c",
        "mkdir /data; touch /data/x; chown 12:34 /data /data/x; chmod 750 /data",
    )
    shoald.docker("commit", "owned", "owned:latest")
    tmp_path.chmod(0o700)
    shoald.docker("volume", "create", "-o", "type=none", "-o", "o=bind", "-o", f"device={tmp_path}", "hosts")
    listing = shoald.docker(
        "run", "--rm", "-v", "hosts:/data", "owned", "stat", "-c", "%u:%g %a", "/data", "/data/x"
    ).split("\n")
    assert listing[:2] == ["0:0 700", "12:34 644"]
    shoald.call_api("/containers/owned", "DELETE")
    shoald.docker("volume", "rm", "hosts")
    shoald.docker("rmi", "owned")


def test_image_mount_is_read_only_and_blocks_image_removal(shoald: Daemon, tmp_path: Path) -> None:
    (tmp_path / "image.tar").write_bytes(archive([layer({"data/one": b"1", "data/two": b"2"})], ["files:latest"]))
    shoald.docker("load", "-i", str(tmp_path / "image.tar"))
    mounts = ["type=image,src=files,dst=/all", "type=image,src=files,dst=/part,image-subpath=data"]
    options = [word for mount in mounts for word in ("--mount", mount)]
    shoald.docker("create", "--name", "mounter", *options, "busybox", "sleep", "1000")
    before = len(list((shoald.root / "rootfs").iterdir()))
    for _ in range(2):
        shoald.docker("start", "mounter")
        assert shoald.docker("exec", "mounter", "ls", "/all", "/part").split() == [
            "/all:",
            "data",
            "/part:",
            "one",
            "two",
        ]
        assert "Read-only file system" in shoald.docker_result("exec", "mounter", "touch", "/part/x").stderr
        shoald.docker("kill", "mounter")
    assert "is using its referenced image" in shoald.docker_result("rmi", "files").stderr
    shoald.call_api("/containers/mounter", "DELETE")
    assert len(list((shoald.root / "rootfs").iterdir())) == before - 3
    shoald.docker("rmi", "files")


def test_docker_py_manages_volumes(shoald: Daemon) -> None:
    client = shoald.client()
    try:
        volume = client.volumes.create("py", labels={"x": "y"})
        assert [match.name for match in client.volumes.list(filters={"label": "x=y"})] == ["py"]
        assert volume.attrs["Mountpoint"].endswith("/py/_data")
        volume.remove()
        with pytest.raises(docker.errors.NotFound):
            client.volumes.get("py")
    finally:
        client.close()
