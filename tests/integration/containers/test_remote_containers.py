"""Tests using the Docker CLI on a manager to operate on task containers that run on another node."""

import json
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from aiohttp import ClientSession, UnixConnector

from examples.lab.hosts import Host
from examples.lab.layout import LabError
from tests.harness.lab import ClusterLab, call_host_api, service_containers
from tests.harness.lab import lab as make
from tests.harness.wait import until
from worker.api.tunnel import usage

pytestmark = pytest.mark.long

CREATE = ("service", "create", "--detach", "--stop-grace-period", "100ms", "--constraint", "node.role==worker")
PROGRAM = ("sh", "-c", "echo started; echo wrong >&2; exec sleep 100000")


@pytest.fixture(scope="module")
def shared_lab() -> Iterator[ClusterLab]:
    with make(1, 1) as cluster_lab:
        cluster_lab.cluster.ask(*CREATE, "--name", "web", "busybox", *PROGRAM)
        cluster_lab.cluster.until_running("web", 1)
        until(lambda: has_peer_addresses(cluster_lab.host("manager1")), "the manager has the worker's peer address")
        yield cluster_lab


def has_peer_addresses(manager: Host) -> bool:
    return all(node["Description"].get("Peers") for node in call_host_api(manager, "/nodes"))


@pytest.fixture
def lab(shared_lab: ClusterLab) -> Iterator[ClusterLab]:
    """Provide the lab with `web` as its only service, and remove the test's own services afterwards."""
    yield shared_lab
    manager = shared_lab.host("manager1")
    for name in {service["Spec"]["Name"] for service in call_host_api(manager, "/services")} - {"web"}:
        call_host_api(manager, f"/services/{name}", method="DELETE")
        until(
            lambda name=name: not any(service_containers(host, name) for host in shared_lab.hosts),
            f"{name} has stopped",
        )


@pytest.fixture
def manager(lab: ClusterLab) -> Host:
    return lab.host("manager1")


@pytest.fixture
def container(lab: ClusterLab) -> str:
    return lab.host("worker1").docker("ps", "-q", "--no-trunc", "-f", "name=web.1").strip()


def web_task_id(lab: ClusterLab) -> str:
    [running] = lab.cluster.running("web")
    return running.id


def test_exec_accepts_every_task_and_container_name(lab: ClusterLab, manager: Host, container: str) -> None:
    for name in ("web.1", f"web.1.{web_task_id(lab)}", container, container[:12]):
        assert manager.docker("exec", name, "hostname").strip() == container[:12]
    assert manager.shoal("exec", web_task_id(lab), "hostname").strip() == container[:12]
    assert manager.shoal("exec", web_task_id(lab)[:12], "hostname").strip() == container[:12]


def test_sequential_execs_reuse_a_connection(lab: ClusterLab, manager: Host) -> None:
    before = set()
    for _ in range(3):
        manager.docker("exec", "web.1", "true")
        connections = {line.split()[-1] for line in peer_port_connections(lab)}
        assert connections
        assert connections & before or not before, "a previous connection is reused"
        before = connections


def test_exec_forwards_stdin_and_eof_and_returns_exit_code(manager: Host) -> None:
    text = "line\n" * 100_000
    assert manager.docker("exec", "-i", "web.1", "cat", stdin=text) == text
    assert manager.docker("exec", "-i", "web.1", "sh", "-c", "cat | wc -l", stdin=text).strip() == "100000"
    failed = subprocess.run(
        ["docker", "-H", manager.url, "exec", "web.1", "sh", "-c", "echo no >&2; exit 7"], capture_output=True
    )
    assert (failed.returncode, failed.stdout, failed.stderr) == (7, b"", b"no\n")
    for _ in range(4):  # the command exits before it has read all of its input
        result = subprocess.run(
            ["docker", "-H", manager.url, "exec", "-i", "web.1", "sh", "-c", "read x; echo $x; exit 7"],
            input=bytes(text, "ascii") * 40,
            capture_output=True,
        )
        assert (result.returncode, result.stdout, result.stderr) == (7, b"line\n", b"")


async def test_dashboard_terminal_reaches_remote_container(lab: ClusterLab, manager: Host, container: str) -> None:
    async with ClientSession(connector=UnixConnector(manager.url.removeprefix("unix://"))) as session:
        exec_config = {"Cmd": ["hostname"], "Tty": True, "AttachStdout": True}
        async with session.post("http://node/containers/web.1/exec", json=exec_config) as response:
            id = (await response.json())["Id"]
        async with session.ws_connect(f"http://node/dashboard/exec/{id}") as socket:
            assert b"".join([message.data async for message in socket]).strip().decode() == container[:12]


async def test_usage_stream_covers_all_nodes(lab: ClusterLab, manager: Host) -> None:
    async with (
        ClientSession(connector=UnixConnector(manager.url.removeprefix("unix://"))) as session,
        session.get(f"http://node{usage.CLUSTER_USAGE_PATH}") as lines,
    ):
        sample: dict[str, dict[str, list[float]]] = {"nodes": {}}
        while len(sample["nodes"]) < 2:
            sample = json.loads(await lines.content.readline())
    assert [*sample["tasks"]] == [web_task_id(lab)]


def test_inspect_logs_top_and_stats_work_remotely(lab: ClusterLab, manager: Host, container: str) -> None:
    assert manager.docker("inspect", "-f", "{{.Id}}", "web.1").strip() == container
    assert manager.docker("inspect", "-f", "{{.NodeID}}", web_task_id(lab)).strip(), (
        "inspecting a task ID still shows the task"
    )
    logs = subprocess.run(["docker", "-H", manager.url, "logs", "web.1"], capture_output=True, check=True)
    assert (logs.stdout, logs.stderr) == (b"started\n", b"wrong\n")
    assert "sleep 100000" in manager.docker("top", "web.1")
    assert (
        manager.docker("stats", "--no-stream", "--format", "{{.Name}}", "web.1").strip() == f"web.1.{web_task_id(lab)}"
    )


def test_cp_works_in_both_directions(manager: Host, tmp_path: Path) -> None:
    data = bytes(range(256)) * 20_000
    (tmp_path / "there").write_bytes(data)
    manager.docker("cp", str(tmp_path / "there"), "web.1:/tmp/there")
    manager.docker("cp", "web.1:/tmp/there", str(tmp_path / "back"))
    assert (tmp_path / "back").read_bytes() == data
    with pytest.raises(LabError, match="/missing"):
        manager.docker("cp", "web.1:/missing", str(tmp_path))


def test_wait_and_attach_return_the_exit_code(lab: ClusterLab, manager: Host) -> None:
    manager.docker(
        *CREATE,
        "--name",
        "brief",
        "--restart-condition",
        "none",
        "busybox",
        "sh",
        "-c",
        "while [ ! -e /end ]; do echo on; sleep 0.1; done; exit 5",
    )
    lab.cluster.until_running("brief", 1)
    waiting = subprocess.Popen(["docker", "-H", manager.url, "wait", "brief.1"], stdout=subprocess.PIPE, text=True)
    attached = subprocess.Popen(
        ["docker", "-H", manager.url, "attach", "--no-stdin", "brief.1"], stdout=subprocess.PIPE, text=True
    )
    assert attached.stdout is not None
    assert attached.stdout.readline() == "on\n"
    manager.docker("exec", "brief.1", "touch", "/end")
    assert waiting.communicate(timeout=60)[0].strip() == "5"
    attached.communicate(timeout=60)
    assert attached.returncode == 5


@pytest.mark.parametrize("client", ["docker", "shoal"])
def test_attach_forwards_signals(lab: ClusterLab, manager: Host, client: str) -> None:
    script = "trap 'exit 4' TERM; while :; do echo on; sleep 0.1; done"
    manager.docker(*CREATE, "--name", client, "--restart-condition", "none", "busybox", "sh", "-c", script)
    lab.cluster.until_running(client, 1)
    command = {"docker": ["docker"], "shoal": [sys.executable, "-m", "shoal"]}[client]
    attached = subprocess.Popen(
        [*command, "-H", manager.url, "attach", "--no-stdin", f"{client}.1"], stdout=subprocess.PIPE, text=True
    )
    assert attached.stdout is not None
    assert attached.stdout.readline() == "on\n"
    attached.terminate()
    attached.communicate(timeout=60)
    assert attached.returncode == 4


def test_a_task_is_stopped_from_another_node(lab: ClusterLab, manager: Host) -> None:
    manager.docker(*CREATE, "--name", "over", "--restart-condition", "none", "busybox", *PROGRAM)
    lab.cluster.until_running("over", 1)
    manager.docker("stop", "-t", "0", "over.1")
    until(lambda: "Running" not in manager.docker("service", "ps", "over"), "the task has stopped")


def test_connections_close_when_client_is_killed(lab: ClusterLab, manager: Host) -> None:
    """Covers a client that follows a log, and one whose command does not read its input."""
    log_client = subprocess.Popen(["docker", "-H", manager.url, "logs", "-f", "web.1"], stdout=subprocess.PIPE)
    assert log_client.stdout is not None
    assert log_client.stdout.readline() == b"started\n"
    endless = subprocess.Popen(["yes"], stdout=subprocess.PIPE)
    stuck = subprocess.Popen(
        ["docker", "-H", manager.url, "exec", "-i", "web.1", "sleep", "99999"], stdin=endless.stdout
    )
    until(lambda: "sleep 99999" in manager.docker("top", "web.1"), "the command is running")
    until(lambda: peer_port_connections(lab), "both clients are connected")
    for client in (log_client, stuck, endless):
        client.kill()
        client.communicate()
    until(lambda: not peer_port_connections(lab), "both connections are closed")


def peer_port_connections(lab: ClusterLab) -> list[str]:
    """Return the remote addresses of established connections to the worker's peer port, 7946."""
    tables = (lab.host("worker1").root / "proc/1/net" / name for name in ("tcp", "tcp6"))
    lines = [line.split() for table in tables for line in table.read_text().splitlines()[1:]]
    return [remote for _, local, remote, state, *_ in lines if (local[-5:], state) == (":1F0A", "01")]


def test_cluster_listing_includes_tasks_of_all_nodes(lab: ClusterLab, manager: Host, container: str) -> None:
    options = ("--name", "here", "--stop-signal", "KILL", "--constraint", "node.role==manager")
    manager.docker("service", "create", "--detach", *options, "busybox", *PROGRAM)
    lab.cluster.until_running("here", 1)
    assert manager.docker("exec", "here.1", "echo", "a name of this node's own task").startswith("a name")
    standalone = lab.host("worker1").docker("run", "-d", "--name", "own", "busybox", "sleep", "100000").strip()
    try:
        rows = manager.shoal("ps", "--cluster", "--no-trunc", "--format", "{{.ID}} {{.Node}}").splitlines()
        assert f"{container} worker1" in rows
        assert {line.split()[1] for line in rows} == {"worker1", "manager1"}
        assert standalone not in " ".join(rows), "standalone containers are not listed"
        assert manager.shoal("ps", "--cluster", "-q", "-n", "1").split() == [rows[0][:12]]
        names = manager.shoal("stats", "--cluster", "--no-stream", "--format", "{{.Name}}").split()
        assert {name.rpartition(".")[0] for name in names} == {"web.1", "here.1"}
        with pytest.raises(LabError, match="invalid filter"):
            manager.shoal("ps", "--cluster", "-f", "nonsense=1")
    finally:
        lab.host("worker1").docker("rm", "-f", "own")


def test_node_local_operation_error_names_the_node(manager: Host) -> None:
    with pytest.raises(
        LabError,
        match=r"No such container: web.1: this task's container is web\.1\.\w+ on node worker1: run the command on that node",
    ):
        manager.docker("rename", "web.1", "other")


def test_standalone_containers_are_not_reachable_by_default(lab: ClusterLab, manager: Host) -> None:
    standalone = lab.host("worker1").docker("run", "-d", "--name", "own", "busybox", "sleep", "100000").strip()
    try:
        with pytest.raises(LabError, match="No such container"):
            manager.docker("exec", standalone, "true")
    finally:
        lab.host("worker1").docker("rm", "-f", "own")


def test_managers_reach_all_exposes_standalone_containers() -> None:
    with make(1, 1, "--managers-reach", "all") as cluster_lab:
        manager, worker = cluster_lab.host("manager1"), cluster_lab.host("worker1")
        until(lambda: has_peer_addresses(manager), "the manager has the worker's peer address")
        standalone = worker.docker("run", "-d", "--name", "own", "busybox", "sleep", "100000").strip()
        assert manager.docker("exec", "own", "hostname").strip() == standalone[:12]
        assert manager.docker("inspect", "-f", "{{.Id}}", standalone[:12]).strip() == standalone
        assert standalone in manager.shoal("ps", "--cluster", "--no-trunc", "-q").split()
        with pytest.raises(
            LabError, match="No such container: own: the container is on node worker1: run the command on that node"
        ):
            manager.docker("rename", "own", "other")
        with pytest.raises(LabError, match="No such container: nosuch"):
            manager.docker("exec", "nosuch", "true")
        worker.docker("rm", "-f", "own")


def test_client_exits_when_remote_node_fails(lab: ClusterLab, manager: Host) -> None:
    """Covers the loss of the daemon and of the whole host, for both an idle client and one that keeps sending."""
    worker = lab.host("worker1")
    for kill in (worker.kill_daemon, worker.kill):
        log_client = subprocess.Popen(["docker", "-H", manager.url, "logs", "-f", "web.1"], stdout=subprocess.PIPE)
        endless = subprocess.Popen(["yes"], stdout=subprocess.PIPE)
        exec_client = subprocess.Popen(
            ["docker", "-H", manager.url, "exec", "-i", "web.1", "sh", "-c", "echo begun; cat >/dev/null"],
            stdin=endless.stdout,
            stdout=subprocess.PIPE,
        )
        for client in (log_client, exec_client):
            assert client.stdout is not None
            assert client.stdout.readline()
        kill()
        try:
            log_client.wait(60)
            exec_client.wait(60)
        finally:
            for process in (log_client, exec_client, endless):
                process.kill()
                process.communicate()
        worker.start()
        lab.cluster.until_ready()
        lab.cluster.until_running("web", 1)
        until(lambda: _can_exec(manager), "exec works again")


def _can_exec(manager: Host) -> bool:
    """Return whether exec works. Requests go to the previous task until the node has reported that task's state."""
    with suppress(LabError):
        return manager.docker("exec", "web.1", "echo", "back") == "back\n"
    return False


def test_one_off_command_runs_on_another_node(manager: Host, tmp_path: Path) -> None:
    tool = {
        "image": "busybox",
        "hostname": "{{.Node.Hostname}}",
        "deploy": {"placement": {"constraints": ["node.role==worker"]}},
    }
    (tmp_path / "compose.yaml").write_text(json.dumps({"name": "tools", "services": {"tool": tool}}))
    compose = ("compose", "-f", str(tmp_path / "compose.yaml"))
    assert manager.shoal(*compose, "run", "tool", "sh", "-c", "hostname; cat", stdin="in").split() == ["worker1", "in"]
    manager.shoal(*compose, "down")


def test_log_of_a_removed_task_is_searched_on_another_node(lab: ClusterLab, manager: Host) -> None:
    lab.cluster.ask(*CREATE, "--name", "gone", "busybox", "sh", "-c", "echo fine; echo failed; exec sleep 100000")
    until(lambda: "failed" in manager.shoal("logs", "gone"), "the task has logged")
    manager.shoal("service", "rm", "gone")
    until(lambda: not lab.host("worker1").docker("ps", "-aq", "-f", "name=gone"), "the container is removed")
    assert manager.shoal("logs", "--grep", "^fail", "gone") == "gone.1 | failed\n"


def test_port_is_forwarded_to_another_node(manager: Host) -> None:
    manager.shoal("exec", "-d", "web", "nc", "-ll", "-p", "7", "-e", "cat")
    command = [sys.executable, "-m", "shoal", "-H", manager.url, "port-forward", "web", ":7"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as client:
        try:
            port = int(client.stdout.readline().split()[1].rpartition(":")[2])

            def is_echoed() -> bool:
                with suppress(OSError), socket.create_connection(("127.0.0.1", port), 30) as connection:
                    connection.sendall(b"ping")
                    connection.shutdown(socket.SHUT_WR)
                    return connection.makefile("rb").read() == b"ping"
                return False

            until(is_echoed, "the task responds")
        finally:
            client.kill()
