"""Tests --userns-remap: container users map to different host users, and everything else behaves as usual."""

import io
import os
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from common.host.subids import FALLBACK_SUBID
from tests.harness.daemon import TMPFS_DIR, Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.services import Services
from tests.harness.wait import until

SLEEP = ("sleep", "100000")
STAT_OWNER_COMMAND = ("stat", "-c", "%u:%g %n")
HEALTHCHECK_FLAGS = ("--health-cmd", "cat", "--health-interval", "1s")


@pytest.fixture(scope="module")
def shared() -> Iterator[Path]:
    """Provide a directory with shared mount propagation, which is the default under systemd."""
    directory = TMPFS_DIR / f"shared-{os.urandom(3).hex()}"
    directory.mkdir()
    run("mount", "-t", "tmpfs", "-o", "mode=755", "shared", str(directory))
    run("mount", "--make-shared", str(directory))
    yield directory
    run("umount", "-R", "-l", str(directory))
    directory.rmdir()


@pytest.fixture(scope="module")
def shoald(shared: Path) -> Iterator[Daemon]:
    with daemon("--userns-remap", "default", disk=shared) as node:
        node.docker("load", "-i", str(busybox_archive()))
        yield node


@pytest.fixture
def web(shoald: Daemon, tmp_path: Path) -> Iterator[str]:
    """Run a container with a volume and a bind mount."""
    mounts = ("-v", "data:/data", "-v", f"{tmp_path}/host:/host")
    shoald.docker("run", "-d", "--name", "web", *mounts, "busybox", *SLEEP)
    yield "web"
    shoald.remove_containers("web")


def host_uid_of(shoald: Daemon, name: str) -> int:
    """Return the host UID of the container's main process."""
    return os.stat(f"/proc/{shoald.docker('inspect', '-f', '{{.State.Pid}}', name).strip()}").st_uid


def test_container_root_is_unprivileged_on_host(shoald: Daemon, web: str, tmp_path: Path) -> None:
    (tmp_path / "host" / "secret").write_text("the machine's")
    (tmp_path / "host" / "secret").chmod(0o600)
    assert host_uid_of(shoald, web) == FALLBACK_SUBID
    script = "id -u; touch /new /data/new /host/new; echo 192.0.2.1 me >>/etc/hosts; echo said >/dev/stdout; cat /host/secret"
    result = shoald.docker_result("exec", web, "sh", "-c", script)
    assert result.stdout.split() == ["0", "said"]
    assert result.stderr.splitlines() == ["cat: can't open '/host/secret': Permission denied"]
    owners = shoald.docker(
        "exec", web, *STAT_OWNER_COMMAND, "/bin", "/new", "/data/new", "/host/new", "/etc/hosts"
    ).split()
    assert owners[::2] == ["0:0"] * 5
    assert (shoald.root / "volumes/data/_data/new").stat().st_uid == 0, (
        "volume files are stored with the container's IDs"
    )
    assert (tmp_path / "host" / "new").stat().st_uid == FALLBACK_SUBID
    assert "name=userns" in shoald.docker("info", "-f", "{{.SecurityOptions}}")


def test_other_host_users_cannot_read_container_files(shoald: Daemon, web: str) -> None:
    """This includes a process that escaped from a container, which can traverse every container's directories."""
    shoald.docker("exec", web, "sh", "-c", "echo x | tee /data/file >/tmp/file")
    for user in ("65534", str(FALLBACK_SUBID)):
        as_user = ("setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups")
        files = [path for root in (shoald.root, shoald.state) for path in root.rglob("*") if path.is_file()]
        assert any(path.name == "file" for path in files)
        script = 'while read -r file; do [ -r "$file" ] && echo "$file"; done; true'
        readable = map(Path, run(*as_user, "sh", "-c", script, stdin="\n".join(map(str, files))).splitlines())
        assert {path.name for path in readable if path.stat().st_size} <= {"conmon.pid"}


def test_userns_host_disables_remapping_for_one_container(shoald: Daemon, web: str) -> None:
    shoald.docker("exec", web, "touch", "/data/file")
    shoald.docker(
        "run", "-d", "--name", "host", "--userns", "host", "--privileged", "-v", "data:/data", "busybox", *SLEEP
    )
    assert host_uid_of(shoald, "host") == 0
    assert shoald.docker("exec", "host", *STAT_OWNER_COMMAND, "/data/file", "/bin") == "0:0 /data/file\n0:0 /bin\n"
    shoald.remove_containers("host")
    for option, message in (
        ("--privileged", "privileged mode is incompatible with user namespaces"),
        ("--network=host", "cannot share the host's network namespace"),
        ("--pid=host", "cannot share the host's PID namespace"),
    ):
        refused = shoald.docker_result("run", "--rm", option, "busybox", "true")
        assert message in refused.stderr
        assert "--userns host" in refused.stderr


def test_cp_and_commit_preserve_container_file_ownership(shoald: Daemon, web: str) -> None:
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        entry = tarfile.TarInfo("mine")
        entry.uid, entry.gid = 7, 8
        tar.addfile(entry)
    for directory in ("/tmp", "/data"):
        for running in (True, False):
            command = ["docker", "-H", shoald.url, "cp", "-a", "-", f"{web}:{directory}"]
            subprocess.run(command, input=archive.getvalue(), check=True, capture_output=True)
            read = subprocess.run([*command[:4], f"{web}:{directory}/mine", "-"], check=True, capture_output=True)
            with tarfile.open(fileobj=io.BytesIO(read.stdout)) as tar:
                assert [(e.uid, e.gid) for e in tar] == [(7, 8)], (directory, running)
            shoald.docker(*(("stop", "-t", "0", web) if running else ("start", web)))
    assert (
        shoald.docker("exec", web, *STAT_OWNER_COMMAND, "/tmp/mine", "/data/mine") == "7:8 /tmp/mine\n7:8 /data/mine\n"
    )
    shoald.docker("commit", web, "image")
    mounted = ("--user", "7", "--mount", "type=image,source=image,target=/image")
    assert (
        shoald.docker("run", "--rm", *mounted, "busybox", *STAT_OWNER_COMMAND, "/image/tmp/mine")
        == "7:8 /image/tmp/mine\n"
    )
    assert (
        shoald.docker("run", "--rm", "--userns", "host", "image", *STAT_OWNER_COMMAND, "/tmp/mine") == "7:8 /tmp/mine\n"
    )


def test_builds_run_with_remapped_users(shoald: Daemon) -> None:
    text = """FROM busybox
RUN cat /proc/self/uid_map && touch /x && chown 5:6 /x
RUN --mount=type=cache,target=/cache touch /cache/x && stat -c 'cache %u' /cache/x
"""
    built = shoald.shoal("build", "--no-cache", "-t", "built", "-", stdin=text)
    assert built.returncode == 0, built.stderr
    assert str(FALLBACK_SUBID) in built.stderr + built.stdout
    assert "cache 0" in built.stderr + built.stdout
    for users in ((), ("--userns", "host")):
        assert shoald.docker("run", "--rm", *users, "built", *STAT_OWNER_COMMAND, "/x") == "5:6 /x\n"


def test_remapping_works_for_services_and_across_daemon_crash(shoald: Daemon, web: str) -> None:
    shoald.docker("secret", "create", "own", "-", stdin="hush")
    with closing(Services(shoald)) as services:
        services.create("service", "--secret", "source=own,uid=7,mode=0400", "--user", "7")
        (task,) = services.until_running("service", 1)
        assert services.exec(task, "cat", "/run/secrets/own") == "hush"
        before = host_uid_of(shoald, web)
        shoald.kill()
        leftover = shoald.state / "users" / "layers-left" / "0"  # left by an interrupted container creation
        leftover.mkdir(parents=True)
        run("mount", "--bind", str(shoald.root / "volumes"), str(leftover))
        shoald.start()
        assert not leftover.parent.exists()
        assert (shoald.root / "volumes" / "data").exists()
        assert host_uid_of(shoald, web) == before
        assert shoald.docker("exec", web, "sh", "-c", "touch /later && id -u") == "0\n"
        assert shoald.docker("run", "--rm", "--network", f"container:{web}", "busybox", "id", "-u") == "0\n"
        services.remove_all()
    shoald.docker("secret", "rm", "own")


def test_remapping_can_be_toggled_with_existing_containers() -> None:
    """Existing containers keep their files and use the mapping of the daemon that starts them. No layer is copied."""
    with daemon() as node:
        node.docker("load", "-i", str(busybox_archive()))
        node.docker("run", "-d", "--name", "web", "-v", "data:/data", "busybox", *SLEEP)
        node.docker("exec", "web", "sh", "-c", "touch /new /data/new && chown 5:6 /new /data/new")
        layers = _inodes(node.root / "layers")
        for flags, user in ((("--userns-remap", "default"), FALLBACK_SUBID), ((), 0)):
            before = host_uid_of(node, "web")
            node.stop()
            node.flags = flags
            node.start()
            assert host_uid_of(node, "web") == before, "a running container keeps its mapping"
            assert node.docker("exec", "web", *STAT_OWNER_COMMAND, "/new", "/data/new") == "5:6 /new\n5:6 /data/new\n"
            node.docker("restart", "-t", "0", "web")
            assert host_uid_of(node, "web") == user
            assert (
                node.docker("exec", "web", *STAT_OWNER_COMMAND, "/new", "/data/new", "/bin")
                == "5:6 /new\n5:6 /data/new\n0:0 /bin\n"
            )
            assert node.docker("run", "--rm", "busybox", *STAT_OWNER_COMMAND, "/bin") == "0:0 /bin\n"
            assert _inodes(node.root / "layers") == layers
        node.remove_containers("web")


@pytest.mark.parametrize("flags", [(), ("--userns-remap", "default")])
def test_host_dev_null_stays_owned_by_root(flags: tuple[str, ...], tmp_path: Path) -> None:
    """The daemon gets a substitute /dev/null that is owned by a container user, as an earlier release could leave it."""
    other = f"mount -t tmpfs null {tmp_path}; mknod -m 600 {tmp_path}/null c 1 3; chown 7:7 {tmp_path}/null"
    shell = f'{other}; mount --bind {tmp_path}/null /dev/null; exec "$@"'
    with daemon(*flags, start=False, new=True) as node:
        node.start(through=("unshare", "--mount", "sh", "-ec", shell, "sh"))
        node.docker("load", "-i", str(busybox_archive()))
        node.docker("run", "-d", "--name", "web", "--user", "7", *HEALTHCHECK_FLAGS, "busybox", *SLEEP)
        run, device = ("run", "--rm", "--user", "5:6"), "character special file"
        for command, kind in (
            (("exec", "--user", "5:6", "web"), device),
            (("exec", "--user", "5:6", "-t", "web"), device),
            ((*run, "busybox"), device),
            ((*run, "-t", "busybox"), device),
            ((*run, "-v", "/dev:/dev", "busybox"), "fifo"),  # a device here would be the host's own
            ((*run, "-v", "/dev/null:/dev/null", "-t", "busybox"), device),
        ):
            read = "test -t 0 || cat /dev/stdin; stat -L -c %F /dev/stdin"
            assert node.docker(*command, "sh", "-c", read) == f"{kind}\n"
            assert _dev_null_owner_and_mode(node) == (0, 0, 0o666), command
        for user in ("0:0", "0:6"):  # root can modify any device that it is given
            node.docker(
                "run", "--rm", "--user", user, "busybox", "sh", "-c", "chown 9 /dev/stdin; chmod 0 /dev/stdin; true"
            )
            assert _dev_null_owner_and_mode(node) == (0, 0, 0o666), user
        until(
            lambda: node.docker("inspect", "-f", "{{.State.Health.Status}}", "web") == "healthy\n",
            "the container is healthy",
        )
        built = node.shoal("build", "-", stdin="FROM busybox\nUSER 5:6\nRUN cat\n")
        assert built.returncode == 0, built.stderr
        assert _dev_null_owner_and_mode(node) == (0, 0, 0o666)


def _dev_null_owner_and_mode(daemon: Daemon) -> tuple[int, int, int]:
    assert daemon.process is not None
    stat = os.stat(f"/proc/{daemon.process.pid}/root/dev/null")
    return stat.st_uid, stat.st_gid, stat.st_mode & 0o777


def _inodes(directory: Path) -> set[int]:
    """Return the inode numbers of all files under `directory`."""
    return {path.lstat().st_ino for path in directory.rglob("*")}
