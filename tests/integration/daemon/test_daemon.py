"""Tests the daemon lifecycle: shutdown, crashes, restarts, its manager and coexisting daemons. Containers must survive all of them."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

from common.settings import DaemonSettings
from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.services import WEB, Services
from tests.harness.wait import until

SLEEP = ("sleep", "100000")
UNTIL_GO = "echo before; while [ ! -e /go ]; do sleep 0.02; done; echo after; exit 7"
ECHO = "trap 'exit 0' TERM; while read line; do echo got $line; done"


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon(new=True) as node:
        node.docker("load", "-i", str(busybox_archive()))
        yield node


@pytest.fixture
def node_with_former_cgroup() -> Iterator[Daemon]:
    with daemon(new=True, start=False) as node:
        # as in versions before 0.2.0
        node.flags = (
            "--cgroup-parent",
            DaemonSettings(root=node.root).former_cgroup_root,
        )
        node.start()
        node.docker("load", "-i", str(busybox_archive()))
        yield node


@pytest.fixture
def node(shoald: Daemon) -> Iterator[Daemon]:
    """Yield the module's daemon. After each test, restart it if needed and remove its containers."""
    yield shoald
    if shoald.process is None or shoald.process.poll() is not None:
        shoald.start()
    shoald.remove_all_containers()


def state(node: Daemon, name: str) -> dict[str, Any]:
    details: dict[str, Any] = node.call_api(f"/containers/{name}/json")["State"]
    return details


def start(node: Daemon, name: str, *options: str, command: tuple[str, ...] = SLEEP) -> int:
    """Run `docker run -d` and return the container's PID."""
    node.docker("run", "-d", "--name", name, *options, "busybox", *command)
    return int(state(node, name)["Pid"])


def is_alive(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] not in "ZX"
    except OSError:
        return False


def child_pids(pid: int) -> list[int]:
    return [int(word) for word in run("ps", "-o", "pid=", "--ppid", str(pid), check=False).split()]


def manager_pid(node: Daemon) -> int:
    """Return the PID of the manager process once it serves requests."""
    node.call_api("/nodes")
    return until(node.manager_pid, "the manager is running") or 0


@contextmanager
def background_docker(node: Daemon, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    """Run a long-lived Docker command and kill it after the block."""
    with subprocess.Popen(
        ["docker", "-H", node.url, *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def test_sigterm_stops_daemon_but_not_containers(node: Daemon) -> None:
    pid = start(node, "web")
    assert node.process is not None
    manager, children = manager_pid(node), child_pids(node.process.pid)
    assert manager in children
    assert (node.state / "manager.sock").exists()
    assert node.stop() == 0
    assert not node.socket.exists()
    assert not (node.state / "manager.sock").exists()
    assert not any(is_alive(child) for child in children)
    assert is_alive(pid)
    assert "Traceback" not in node.tail(1000)
    node.start()
    assert (state(node, "web")["Pid"], state(node, "web")["Running"]) == (pid, True)


def test_killed_manager_is_restarted(node: Daemon) -> None:
    pid = start(node, "web")
    assert node.process is not None
    daemon_pid, manager = node.process.pid, manager_pid(node)
    node.docker("secret", "create", "kept", "-", stdin="x")
    os.kill(manager, signal.SIGKILL)
    until(lambda: not is_alive(manager), "the manager has exited")
    assert node.docker("secret", "ls", "--format", "{{.Name}}") == "kept\n"
    assert manager_pid(node) != manager
    assert (node.process.pid, state(node, "web")["Pid"]) == (daemon_pid, pid)
    assert node.process.poll() is None
    node.docker("secret", "rm", "kept")

    def receives_cluster_events() -> bool:
        node.docker("secret", "create", "new", "-", stdin="x")
        node.docker("secret", "rm", "new")
        return "secret create" in node.docker("events", "--since", "1m", "--until", "0s", "--filter", "secret=new")

    until(receives_cluster_events, "cluster events are received again")


def test_truncated_stream_makes_the_client_fail(node: Daemon) -> None:
    with closing(Services(node)) as services:
        services.create("talker", command=("sh", "-c", "while :; do echo x; sleep 0.05; done"))
        services.until_running("talker", 1)
        with background_docker(node, "service", "logs", "-f", "talker") as logs:
            assert logs.stdout is not None
            assert logs.stdout.readline()
            os.kill(manager_pid(node), signal.SIGKILL)
            until(lambda: logs.poll() is not None, "the client exits")
            assert logs.returncode != 0
        services.remove("talker")


def test_sigterm_in_the_middle_of_requests_is_clean(node: Daemon) -> None:
    start(node, "web", command=("sh", "-c", "while :; do echo x; sleep 0.05; done"))
    with (
        background_docker(node, "logs", "-f", "web") as logs,
        background_docker(node, "events") as events,
        background_docker(node, "stats", "web"),  # the Docker CLI keeps polling after the stream ends
    ):
        assert logs.stdout is not None
        assert logs.stdout.readline() == "x\n"
        assert node.stop() == 0
        for client in (logs, events):
            client.wait(10)
    assert "Traceback" not in node.tail(1000)


def test_restarted_daemon_adopts_running_containers(node_with_former_cgroup: Daemon) -> None:
    node = node_with_former_cgroup
    pid = start(node, "ticker", command=("sh", "-c", "i=0; while :; do i=$((i+1)); echo tick $i; sleep 0.05; done"))
    echo = start(node, "echo", "-i", command=("sh", "-c", ECHO))
    start(node, "paused")
    node.docker("pause", "paused")
    manager = manager_pid(node)
    node.kill()
    until(lambda: not is_alive(manager), "the manager exits with its daemon")
    assert is_alive(pid)
    node.new = False  # the next daemon needs no fresh interpreter
    node.flags = ()
    node.start()
    assert [state(node, name)["Pid"] for name in ("ticker", "echo")] == [pid, echo]
    assert state(node, "paused")["Status"] == "paused"
    with background_docker(node, "logs", "-f", "ticker") as logs:
        assert logs.stdout is not None
        lines = [logs.stdout.readline() for _ in range(60)]
    assert lines == [f"tick {number}\n" for number in range(1, 61)]
    assert node.docker("exec", "ticker", "echo", "here") == "here\n"
    with background_docker(node, "attach", "echo") as attached:
        assert attached.stdin is not None
        assert attached.stdout is not None
        attached.stdin.write("you\n")
        attached.stdin.flush()
        assert attached.stdout.readline() == "got you\n"
    node.docker("unpause", "paused")
    assert node.docker("exec", "paused", "echo", "awake") == "awake\n"
    node.docker("stop", "echo")
    assert state(node, "echo")["ExitCode"] == 0


def test_exits_during_daemon_downtime_are_handled_after_restart(node: Daemon) -> None:
    options_by_name = {"plain": (), "again": ("--restart", "always"), "gone": ("--rm",)}
    pids = {
        name: start(node, name, *options, command=("sh", "-c", UNTIL_GO)) for name, options in options_by_name.items()
    }
    victim = start(node, "victim")
    node.kill()
    for pid in pids.values():
        Path(f"/proc/{pid}/root/go").touch()
    os.kill(victim, signal.SIGKILL)
    until(lambda: not any(is_alive(pid) for pid in (*pids.values(), victim)), "the containers have exited")
    node.start()
    assert node.docker("wait", "plain", "victim") == "7\n137\n", (
        "the monitors may report the exit codes shortly after the exit"
    )
    final_state = state(node, "plain")
    assert (final_state["Status"], final_state["ExitCode"], final_state["Running"], final_state["Pid"]) == (
        "exited",
        7,
        False,
        0,
    )
    assert node.docker("logs", "plain") == "before\nafter\n"
    until(lambda: "No such" in node.docker_result("inspect", "gone").stderr, "the --rm container is removed")
    until(lambda: node.docker("logs", "again").count("after") > 1, "the restart policy restarts the container")


def test_second_daemon_on_the_same_directories_is_refused(node: Daemon) -> None:
    for name in ("root", "state"):
        other = node.directory / "other"
        directories = {"root": other / "root", "state": other / "state", name: node.directory / name}
        command = [sys.executable, "-m", "shoal", "daemon"]
        flags = [f"--{key}={path}" for key, path in directories.items()]
        result = subprocess.run(
            node.inside(*command, *flags), capture_output=True, text=True, timeout=30, cwd=REPO, check=False
        )
        expected = f"shoald: {name} directory {node.directory / name} is in use by another shoald"
        assert (result.returncode, result.stderr.count("\n")) == (1, 1), result.stderr
        assert result.stderr.startswith(expected)
    assert node.curl("/_ping") == "OK"


def test_unprivileged_users_cannot_read_container_files(node: Daemon) -> None:
    """This also holds for a root directory that was created world-traversable."""
    start(node, "web", "-v", "data:/data", command=("sh", "-c", "echo x | tee /data/file /tmp/file; exec sleep 100000"))
    rootfs = node.root / "rootfs" / node.docker("ps", "-q", "--no-trunc").strip()
    files = [node.root / "volumes/data/_data/file", rootfs / "merged/tmp/file", rootfs / "upper/tmp/file"]
    until(lambda: all(file.exists() for file in files), "the container has written its files")

    def readable(files: Sequence[Path] = files) -> list[Path]:
        """Return the files that an unprivileged user can read by path."""
        as_unprivileged = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")
        script = 'for file; do [ -r "$file" ] && echo "$file"; done; true'
        return [Path(line) for line in run(*as_unprivileged, "sh", "-c", script, "sh", *map(str, files)).splitlines()]

    assert readable() == []
    assert readable([path for path in node.state.rglob("*") if path.is_file()]) == []
    node.stop()
    node.root.chmod(0o711)
    assert readable() == files
    node.start()
    assert readable() == []
    assert node.docker("exec", "web", "cat", "/data/file") == "x\n"


def test_two_daemons_share_one_network_namespace(node: Daemon) -> None:
    def fetch(port: int) -> str:
        curl = ("curl", "-sS", "--connect-timeout", "3", "--max-time", "60", f"http://127.0.0.1:{port}/")
        return run(*node.inside(*curl), check=False).strip()

    def serve(services: Services, port: int) -> None:
        """Publish a container on `port` and a service on `port + 1`."""
        start(services.daemon, "web", "-p", f"{port}:80", command=WEB)
        services.create("web", "--replicas", "2", "--publish", f"{port + 1}:80", command=WEB)

    def expect(services: Services, port: int) -> None:
        container = services.daemon.docker("ps", "-qf", "name=^web$").strip()
        tasks = services.until_running("web", 2)
        names = {task["Status"]["ContainerStatus"]["ContainerID"][:12] for task in tasks}
        until(lambda: fetch(port) == container, f"port {port}")
        until(lambda: fetch(port + 1) in names, f"service port {port + 1}")

    with (
        daemon(beside=node) as other,
        closing(Services(node)) as node_services,
        closing(Services(other)) as other_services,
    ):
        other.docker("load", "-i", str(busybox_archive()))
        serve(node_services, 8081)
        serve(other_services, 8091)
        expect(node_services, 8081)
        expect(other_services, 8091)
        node_services.remove_all()
        other_services.remove_all()
        assert other.stop() == 0
        assert fetch(8081)
        assert fetch(8091), "stopping a daemon does not affect its containers' ports"
        other.start()
        other.docker("rm", "-f", "web")
        assert not fetch(8091)
        assert fetch(8081)


@pytest.fixture
def empty_host() -> Iterator[Daemon]:
    """Provide a network namespace in which no daemon has run."""
    with daemon(start=False) as node:
        yield node


def test_a_fresh_machine_needs_no_configuration(empty_host: Daemon) -> None:
    """The daemon gets empty /var/lib and /run directories and an almost empty environment."""
    hide = "for d in /var/lib /run; do mount -t tmpfs tmpfs $d; done; exec env -i PATH=$PATH PYTHONPATH=$PWD "
    shell = f"{hide}{sys.executable} -m shoal daemon"
    command = empty_host.inside("unshare", "--mount", "--propagation", "private", "sh", "-c", shell)
    log = empty_host.directory / "fresh.log"
    with log.open("wb") as file, subprocess.Popen(command, cwd=REPO, stderr=file) as process:
        try:
            host = f"unix:///proc/{process.pid}/root/run/shoal/shoal.sock"
            until(
                lambda: (
                    subprocess.run(["docker", "-H", host, "version"], capture_output=True, check=False).returncode == 0
                ),
                "the daemon responds",
            )
            run("docker", "-H", host, "load", "-i", str(busybox_archive()))
            assert run("docker", "-H", host, "run", "--rm", "busybox", "echo", "hello") == "hello\n"
            assert run("docker", "-H", host, "info", "-f", "{{.DockerRootDir}}") == "/var/lib/shoal\n"
            state = ("docker", "-H", host, "info", "-f", "{{.Swarm.LocalNodeState}}")
            until(lambda: run(*state) == "active\n", "the node has formed a single-node cluster")
        finally:
            process.terminate()
            assert process.wait(30) == 0, log.read_text()
