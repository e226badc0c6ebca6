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
def built(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("dist")
    (folder / "index.html").write_text("<title>Shoal</title>")
    return folder


async def start(daemon: Daemon, folder: Path, *options: str) -> asyncio.subprocess.Process:
    return await asyncio.create_subprocess_exec(
        sys.executable, "-c", LAUNCH_SCRIPT, str(folder), "-H", daemon.url, "dashboard", "--no-browser", *options,
        cwd=REPO, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
    )  # fmt: skip


class DashboardClient:
    def __init__(self, address: URL, session: ClientSession) -> None:
        self.address, self.session = address, session

    def ask(self, method: str, path: str, **options: Any) -> Any:
        return self.session.request(method, self.address.join(URL(path, encoded=True)), **options)

    async def json(self, method: str, path: str, body: Any = None) -> Any:
        async with self.ask(method, path, json=body) as answer:
            found = await answer.json()
            assert answer.status < 300, found
            return found

    def socket(self, path: str) -> Any:
        return self.session.ws_connect(self.address.join(URL(path)))


@asynccontextmanager
async def open_dashboard(daemon: Daemon, folder: Path) -> AsyncIterator[DashboardClient]:
    """Start the dashboard and sign in. Afterward, check that Ctrl-C stops it silently, even with open connections."""
    process = await start(daemon, folder)
    assert process.stdout is not None
    try:
        address = ""
        while "http://" not in address:
            line = await process.stdout.readline()
            assert line, await process.communicate()
            address = line.decode().strip()
        async with ClientSession() as session:
            async with session.get(address) as answer:
                assert (answer.status, await answer.text()) == (200, "<title>Shoal</title>")
            page = DashboardClient(URL(address), session)
            ticket = URL(page.address.fragment).query["ticket"]
            token = (await page.json("POST", "/dashboard/session", {"ticket": ticket}))["token"]
            session.headers["Authorization"] = f"Bearer {token}"
            yield page
            process.send_signal(signal.SIGINT)
            _, errors = await process.communicate()
            assert (process.returncode, errors) == (0, b"")
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


async def test_watch_streams_cluster_changes(shoald: Daemon, services: Services, built: Path) -> None:
    async with open_dashboard(shoald, built) as page, page.ask("GET", "/shoal/v1/cluster/watch") as lines:
        first = json.loads(await lines.content.readline())
        [node] = first["nodes"]
        told = await page.json("GET", "/dashboard/session")
        assert told["server"] == node["name"]
        assert told["user"]["role"] == "admin"
        container = {"Image": "busybox", "Command": ["sleep", "1000"], "StopSignal": "KILL"}
        spec = {"Name": "web", "TaskTemplate": {"ContainerSpec": container}}
        id = (await page.json("POST", "/services/create", spec))["ID"]
        while True:
            change = json.loads(await lines.content.readline())
            if task := next((one for one in change.get("tasks", ()) if one["state"] == "running"), None):
                break
        assert (task["service"], task["node"], task["error"]) == (id, node["id"], "")
        assert (await page.json("GET", f"/containers/{task['container']}/json"))["State"]["Running"]


@pytest.fixture
def unsampled_daemon() -> Iterator[Daemon]:
    """Provide a daemon without earlier usage samples, so that its first usage report has no rates."""
    with daemon() as made:
        made.docker("load", "-i", str(busybox_archive()))
        yield made


async def test_streams_are_available_over_websockets(unsampled_daemon: Daemon, built: Path) -> None:
    """Streams use WebSockets because a browser allows only six HTTP connections per host across all tabs."""
    shoald = unsampled_daemon
    container = shoald.docker("run", "-d", "--tty", "busybox", "echo", "hello").strip()
    shoald.docker("wait", container)
    async with open_dashboard(shoald, built) as page:
        async with page.socket("/shoal/v1/cluster/watch") as lines, page.socket(usage.CLUSTER_USAGE_PATH) as used:
            line = b""
            while not line.endswith(b"\n"):
                line += await lines.receive_bytes()
            assert json.loads(line.splitlines()[0])["type"] == "all"
            assert json.loads(await used.receive_bytes())["nodes"] == {}
        async with page.socket(f"/containers/{container}/logs?stdout=1") as log:
            assert [message.data async for message in log] == [b"hello\r\n"]
        for path, status in (("/containers/none/logs?stdout=1", 404), ("/services", 400)):
            with pytest.raises(WSServerHandshakeError) as refused:
                await page.socket(path)
            assert refused.value.status == status
    shoald.docker("rm", container)


async def test_usage_stream_reports_task_cpu_and_memory(shoald: Daemon, services: Services, built: Path) -> None:
    """Two clients get identical figures, because the nodes are queried once for both."""
    create = ("service", "create", "-d", "--stop-signal", "KILL", "--name", "busy", "busybox")
    shoald.docker(*create, "sh", "-c", "while sleep 0.05; do seq 10000 >/dev/null; done")
    until(lambda: "Running" in shoald.docker("service", "ps", "busy"), "the task is running")
    [task] = services.tasks("busy")
    async with (
        open_dashboard(shoald, built) as page,
        page.ask("GET", usage.CLUSTER_USAGE_PATH) as one,
        page.ask("GET", usage.CLUSTER_USAGE_PATH) as other,
    ):
        told: dict[str, Any] = {"tasks": {}}
        while task["ID"] not in told["tasks"]:
            told, same = [json.loads(await lines.content.readline()) for lines in (one, other)]
    assert told["tasks"] == same["tasks"]
    cores, memory, _, _ = told["tasks"][task["ID"]]
    assert 0 < cores <= told["nodes"][task["NodeID"]][0] + 0.5
    assert 0 < memory < told["nodes"][task["NodeID"]][1]


async def test_exec_terminal_over_websocket(shoald: Daemon, built: Path) -> None:
    container = shoald.docker("run", "-d", "busybox", "sleep", "1000").strip()
    async with open_dashboard(shoald, built) as page:
        wish = {"Cmd": ["sh"], "Tty": True, "AttachStdin": True, "AttachStdout": True, "AttachStderr": True}
        id = (await page.json("POST", f"/containers/{container}/exec", wish))["Id"]
        async with page.socket(f"/dashboard/exec/{id}") as socket:
            await socket.send_bytes(b"stty size; exit 3\r")
            async with page.ask("POST", f"/exec/{id}/resize?h=30&w=100") as answer:
                assert answer.status == 200
            shown = b"".join([message.data async for message in socket])
        assert b"exit 3" in shown
        assert socket.close_code == 1000
        assert (await page.json("GET", f"/exec/{id}/json"))["ExitCode"] == 3
        with pytest.raises(WSServerHandshakeError) as refused:
            await page.socket("/dashboard/exec/none")
        assert refused.value.status == 404
    shoald.docker("rm", "-f", container)


async def test_compose_file_is_planned_and_deployed(shoald: Daemon, services: Services, built: Path) -> None:
    text = (
        "services:\n  web:\n    image: busybox\n    command: sleep 1000\n    stop_signal: KILL\n    configs: [site]\n"
        "    environment: [A=$MISSING]\n"
    )
    text += "configs:\n  site:\n    content: <b>hello</b>\n"
    async with open_dashboard(shoald, built) as page:
        made = await page.json("POST", "/dashboard/project", {"name": "shop", "text": text})
        plan = await page.json("POST", "/shoal/v1/cluster/stacks/shop?dry-run=1", made["deployment"])
        assert {step["Name"]: step["Action"] for step in plan["Steps"]}["shop_web"] == "create"
        assert (
            "compose.yaml, line 7: variable MISSING is not set, defaulting to an empty string (use $$ for a literal $)"
            in plan["Notes"]
        )
        await page.json("POST", "/shoal/v1/cluster/stacks/shop", made["deployment"])
        stack = await page.json("GET", "/shoal/v1/cluster/stacks/shop")
        assert "@" in stack["Revisions"][-1]["By"]  # same format as `shoal up`
    assert shoald.shoal("stack", "rm", "shop").returncode == 0


async def test_all_compose_errors_are_reported_with_line_numbers(shoald: Daemon, built: Path) -> None:
    text = "services:\n  web:\n    image: busybox\n    ports: ['99999']\n  db:\n    image: busybox\n    tty: maybe\n"
    async with open_dashboard(shoald, built) as page:
        async with page.ask("POST", "/dashboard/project", json={"name": "shop", "text": text}) as answer:
            assert answer.status == 400
            ports, tty = (await answer.json())["message"].splitlines()
        assert ports.startswith("compose.yaml, line 4: services.web.ports[0]")
        assert tty.startswith("compose.yaml, line 7: services.db.tty")
        secret = "services: {a: {image: x, secrets: [s]}}\nsecrets: {s: {file: /etc/passwd}}"
        async with page.ask("POST", "/dashboard/project", json={"name": "shop", "text": secret}) as answer:
            assert "cannot read /etc/passwd" in (await answer.json())["message"]


async def test_missing_assets_error_explains_how_to_build_them(shoald: Daemon, tmp_path: Path) -> None:
    process = await start(shoald, tmp_path)
    _, errors = await process.communicate()
    assert process.returncode == 1
    assert "make dashboard" in errors.decode()
