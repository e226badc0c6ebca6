"""Tests `shoal dashboard` against a real daemon, with the requests that its web page makes."""

import asyncio
import json
import signal
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from aiohttp import ClientSession, WSServerHandshakeError
from yarl import URL

from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.services import Services
from tests.harness.wait import until
from worker.api.tunnel import usage

# Point the dashboard at stub assets, because building the real ones needs Node.js.
LAUNCH_SCRIPT = "import sys; from pathlib import Path; from common.web import dashboard; dashboard.DIST_DIR = Path(sys.argv.pop(1))\n"
LAUNCH_SCRIPT += "from shoal.__main__ import main; main()"


@pytest.fixture(scope="module")
def dist_dir(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("dist")
    (directory / "index.html").write_text("<title>Shoal</title>")
    return directory


async def start(daemon: Daemon, directory: Path, *options: str) -> asyncio.subprocess.Process:
    return await asyncio.create_subprocess_exec(
        sys.executable, "-c", LAUNCH_SCRIPT, str(directory), "-H", daemon.url, "dashboard", "--no-browser", *options,
        cwd=REPO, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
    )  # fmt: skip


class DashboardClient:
    def __init__(self, address: URL, session: ClientSession) -> None:
        self.address, self.session = address, session

    def request(self, method: str, path: str, **options: Any) -> Any:
        return self.session.request(method, self.address.join(URL(path, encoded=True)), **options)

    async def json(self, method: str, path: str, body: Any = None) -> Any:
        async with self.request(method, path, json=body) as response:
            payload = await response.json()
            assert response.status < 300, payload
            return payload

    def open_websocket(self, path: str) -> Any:
        return self.session.ws_connect(self.address.join(URL(path)))


@asynccontextmanager
async def open_dashboard(daemon: Daemon, directory: Path) -> AsyncIterator[DashboardClient]:
    """Start the dashboard and sign in. Afterward, check that Ctrl-C stops it silently, even with open connections."""
    process = await start(daemon, directory)
    assert process.stdout is not None
    try:
        address = ""
        while "http://" not in address:
            line = await process.stdout.readline()
            assert line, await process.communicate()
            address = line.decode().strip()
        async with ClientSession() as session:
            async with session.get(address) as response:
                assert (response.status, await response.text()) == (200, "<title>Shoal</title>")
            client = DashboardClient(URL(address), session)
            ticket = URL(client.address.fragment).query["ticket"]
            token = (await client.json("POST", "/dashboard/session", {"ticket": ticket}))["token"]
            session.headers["Authorization"] = f"Bearer {token}"
            yield client
            process.send_signal(signal.SIGINT)
            _, errors = await process.communicate()
            assert (process.returncode, errors) == (0, b"")
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


async def test_watch_streams_cluster_changes(shoald: Daemon, services: Services, dist_dir: Path) -> None:
    async with open_dashboard(shoald, dist_dir) as client, client.request("GET", "/shoal/v1/cluster/watch") as lines:
        first = json.loads(await lines.content.readline())
        [node] = first["nodes"]
        session = await client.json("GET", "/dashboard/session")
        assert session["server"] == node["name"]
        assert session["user"]["role"] == "admin"
        container = {"Image": "busybox", "Command": ["sleep", "1000"], "StopSignal": "KILL"}
        spec = {"Name": "web", "TaskTemplate": {"ContainerSpec": container}}
        id = (await client.json("POST", "/services/create", spec))["ID"]
        while True:
            change = json.loads(await lines.content.readline())
            if task := next((entry for entry in change.get("tasks", ()) if entry["state"] == "running"), None):
                break
        assert (task["service"], task["node"], task["error"]) == (id, node["id"], "")
        assert (await client.json("GET", f"/containers/{task['container']}/json"))["State"]["Running"]


@pytest.fixture
def unsampled_daemon() -> Iterator[Daemon]:
    """Provide a daemon without earlier usage samples, so that its first usage report has no rates."""
    with daemon() as node:
        node.docker("load", "-i", str(busybox_archive()))
        yield node


async def test_streams_are_available_over_websockets(unsampled_daemon: Daemon, dist_dir: Path) -> None:
    """Streams use WebSockets because a browser allows only six HTTP connections per host across all tabs."""
    shoald = unsampled_daemon
    container = shoald.docker("run", "-d", "--tty", "busybox", "echo", "hello").strip()
    shoald.docker("wait", container)
    async with open_dashboard(shoald, dist_dir) as client:
        async with (
            client.open_websocket("/shoal/v1/cluster/watch") as lines,
            client.open_websocket(usage.CLUSTER_USAGE_PATH) as usage_stream,
        ):
            line = b""
            while not line.endswith(b"\n"):
                line += await lines.receive_bytes()
            assert json.loads(line.splitlines()[0])["type"] == "all"
            assert json.loads(await usage_stream.receive_bytes())["nodes"] == {}
        async with client.open_websocket(f"/containers/{container}/logs?stdout=1") as log:
            assert [message.data async for message in log] == [b"hello\r\n"]
        for path, status in (("/containers/none/logs?stdout=1", 404), ("/services", 400)):
            with pytest.raises(WSServerHandshakeError) as refused:
                await client.open_websocket(path)
            assert refused.value.status == status
    shoald.docker("rm", container)


async def test_usage_stream_reports_task_cpu_and_memory(shoald: Daemon, services: Services, dist_dir: Path) -> None:
    """Two clients get identical figures, because the nodes are queried once for both."""
    create = ("service", "create", "-d", "--stop-signal", "KILL", "--name", "busy", "busybox")
    shoald.docker(*create, "sh", "-c", "while sleep 0.05; do seq 10000 >/dev/null; done")
    until(lambda: "Running" in shoald.docker("service", "ps", "busy"), "the task is running")
    [task] = services.tasks("busy")
    async with (
        open_dashboard(shoald, dist_dir) as client,
        client.request("GET", usage.CLUSTER_USAGE_PATH) as first,
        client.request("GET", usage.CLUSTER_USAGE_PATH) as second,
    ):
        report: dict[str, Any] = {"tasks": {}}
        while task["ID"] not in report["tasks"]:
            report, other_report = [json.loads(await lines.content.readline()) for lines in (first, second)]
    assert report["tasks"] == other_report["tasks"]
    cores, memory, _, _ = report["tasks"][task["ID"]]
    assert 0 < cores <= report["nodes"][task["NodeID"]][0] + 0.5
    assert 0 < memory < report["nodes"][task["NodeID"]][1]


async def test_exec_terminal_over_websocket(shoald: Daemon, dist_dir: Path) -> None:
    container = shoald.docker("run", "-d", "busybox", "sleep", "1000").strip()
    async with open_dashboard(shoald, dist_dir) as client:
        exec_config = {"Cmd": ["sh"], "Tty": True, "AttachStdin": True, "AttachStdout": True, "AttachStderr": True}
        id = (await client.json("POST", f"/containers/{container}/exec", exec_config))["Id"]
        async with client.open_websocket(f"/dashboard/exec/{id}") as socket:
            await socket.send_bytes(b"stty size; exit 3\r")
            async with client.request("POST", f"/exec/{id}/resize?h=30&w=100") as response:
                assert response.status == 200
            output = b"".join([message.data async for message in socket])
        assert b"exit 3" in output
        assert socket.close_code == 1000
        assert (await client.json("GET", f"/exec/{id}/json"))["ExitCode"] == 3
        with pytest.raises(WSServerHandshakeError) as refused:
            await client.open_websocket("/dashboard/exec/none")
        assert refused.value.status == 404
    shoald.docker("rm", "-f", container)


async def test_compose_file_is_planned_and_deployed(shoald: Daemon, services: Services, dist_dir: Path) -> None:
    text = (
        "services:\n  web:\n    image: busybox\n    command: sleep 1000\n    stop_signal: KILL\n    configs: [site]\n"
        "    environment: [A=$MISSING]\n"
    )
    text += "configs:\n  site:\n    content: <b>hello</b>\n"
    async with open_dashboard(shoald, dist_dir) as client:
        project = await client.json("POST", "/dashboard/project", {"name": "shop", "text": text})
        plan = await client.json("POST", "/shoal/v1/cluster/stacks/shop?dry-run=1", project["deployment"])
        assert {step["Name"]: step["Action"] for step in plan["Steps"]}["shop_web"] == "create"
        assert (
            "compose.yaml, line 7: variable MISSING is not set, defaulting to an empty string (use $$ for a literal $)"
            in plan["Notes"]
        )
        await client.json("POST", "/shoal/v1/cluster/stacks/shop", project["deployment"])
        edited = await client.json("POST", "/dashboard/project", {"name": "shop", "text": text, "revision": 1})
        assert edited["revision"] == 1
        stack = await client.json("GET", "/shoal/v1/cluster/stacks/shop")
        assert "@" in stack["Revisions"][-1]["By"]  # same format as `shoal up`
    assert shoald.shoal("stack", "rm", "shop").returncode == 0


async def test_compose_file_uses_stored_variables(shoald: Daemon, dist_dir: Path) -> None:
    assert shoald.shoal("env", "set", "-p", "stored", "KEY=hunter2").returncode == 0
    text = "services: {web: {image: busybox, env_file: .env, environment: [A=$KEY]}}"
    async with open_dashboard(shoald, dist_dir) as client:
        project = await client.json("POST", "/dashboard/project", {"name": "stored", "text": text})
        await client.json("POST", "/shoal/v1/cluster/stacks/stored?dry-run=1", project["deployment"])
    assert project["deployment"]["Project"]["services"]["web"]["environment"] == {"KEY": "hunter2", "A": "hunter2"}


async def test_all_compose_errors_are_reported_with_line_numbers(shoald: Daemon, dist_dir: Path) -> None:
    text = "services:\n  web:\n    image: busybox\n    ports: ['99999']\n  db:\n    image: busybox\n    tty: maybe\n"
    async with open_dashboard(shoald, dist_dir) as client:
        async with client.request("POST", "/dashboard/project", json={"name": "shop", "text": text}) as response:
            assert response.status == 400
            ports, tty = (await response.json())["message"].splitlines()
            assert [problem["line"] for problem in (await response.json())["problems"]] == [4, 7]
        assert ports.startswith("compose.yaml, line 4: services.web.ports[0]")
        assert tty.startswith("compose.yaml, line 7: services.db.tty")
        secret = "services: {a: {image: x, secrets: [s]}}\nsecrets: {s: {file: /etc/passwd}}"
        async with client.request("POST", "/dashboard/project", json={"name": "shop", "text": secret}) as response:
            assert "cannot read /etc/passwd" in (await response.json())["message"]


async def test_missing_assets_error_explains_how_to_build_them(shoald: Daemon, tmp_path: Path) -> None:
    process = await start(shoald, tmp_path)
    _, errors = await process.communicate()
    assert process.returncode == 1
    assert "make dashboard" in errors.decode()
