"""Serves the dashboard's API from a generated cluster of any size, without a Shoal daemon.

For frontend work, `python -m tests.dashboard.mock --tasks 10000` serves the output of `npm run build`.
"""

import argparse
import asyncio
import contextlib
import json
import mimetypes
import random
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

from aiohttp import web

from common.api import http
from common.auth import route_policy, tickets
from common.web.dashboard import SECURITY_HEADERS, SIGN_IN_PATH, TICKET_PATH

DASHBOARD_DIST = Path(__file__).parents[2] / "dashboard" / "dist"
KEEPALIVE_INTERVAL = 15  # seconds; the page reconnects if the watch stream is silent
NAMES = ["web", "api", "worker", "db", "cache", "mail", "search", "queue", "metrics", "proxy"]
STACKS = ["shop", "blog", "billing", "intranet"]


def generate_cluster(tasks, nodes=None, seed=1):
    """Generate a cluster with a few failures, in the format of the watch stream's first line."""
    rng = random.Random(seed)
    now = int(time.time())
    count = nodes or max(3, min(200, tasks // 50))
    hosts = [
        {
            "id": f"node{i:04}",
            "name": f"host-{i + 1}",
            "role": "manager" if i < 3 else "worker",
            "leader": i == 0,
            "state": "down" if i == count - 1 else "ready",
            "availability": "drain" if i == 1 else "active",
            "address": f"10.0.{i // 250}.{i % 250 + 1}",
            "cpus": 8,
            "memory": 32 << 30,
            "version": "0.2.0",
            "reason": "no heartbeat for 42 s" if i == count - 1 else "",
        }
        for i in range(count)
    ]
    services, all_tasks = [], []
    for i in range(max(4, min(400, tasks // 12))):
        stack = STACKS[i % 4] if i < 200 else None
        name = f"{NAMES[i % 10]}{i // 10 or ''}"
        replicas = 0
        services.append(
            {
                "id": f"service{i:04}",
                "name": f"{stack}_{name}" if stack else name,
                "stack": stack,
                "mode": "replicated",
                "wanted": replicas,
                "image": f"registry.example/{name}:1.{i}",
                "ports": [f"{8000 + i}:80/tcp"] if i % 3 == 0 else [],
                "urls": [f"https://shop{i}.example.com"] if i % 4 == 0 else [],
                "update": {"state": "updating", "message": "update in progress"} if i == 2 else None,
                "created": now - 86400 * 9,
                "updated": now - 3600 * (i % 50),
                "health": {"state": "well", "why": "", "wanted": 0, "running": 0, "done": 0},
                "version": 1,
                "trial": None,
            }
        )
    for i in range(tasks):
        service = services[i % len(services)]
        service["wanted"] += 1
        broken = rng.random() < 0.004
        health = service["health"]
        health |= {"wanted": health["wanted"] + 1, "running": health["running"] + (not broken)}
        if broken:
            health |= {"state": "failed", "why": "task: non-zero exit (1)"}
        node = hosts[(i * 7 + i // len(services)) % count]
        all_tasks.append(
            {
                "id": f"task{i:06}",
                "service": service["id"],
                "slot": i // len(services) + 1,
                "node": node["id"],
                "state": "failed" if broken else "running",
                "desired": "shutdown" if broken else "running",
                "created": now - 90000 - i % 50000,
                "since": now - rng.randrange(10, 90000),
                "error": "task: non-zero exit (1)" if broken else "",
                "container": f"{i:064x}",
                "healthy": True if i % 3 == 0 else None,
                "version": 1,
            }
        )
    stacks = [{"name": name, "revision": 4 + i, "by": "ann", "at": now - 7200 * i} for i, name in enumerate(STACKS)]
    return {"nodes": hosts, "services": services, "tasks": all_tasks, "stacks": stacks}


def generate_revisions(stack):
    """Return a stack's last three revisions: one from an earlier release, a failed one and the current one."""
    outcomes = [
        {"Status": "", "Changes": None},
        {
            "Status": "failed",
            "Message": "web: task: non-zero exit (1): no such table",
            "Changes": ["web: image 1.0 → 1.1"],
        },
        {"Status": "succeeded", "Changes": ["web: image 1.1 → 1.2", "added service migrate"]},
    ]
    return [
        {
            "Number": stack["revision"] - age,
            "By": stack["by"],
            "At": datetime.fromtimestamp(stack["at"] - 600 * age, UTC).isoformat(),
        }
        | outcome
        for age, outcome in zip((2, 1, 0), outcomes, strict=True)
    ]


def generate_routes(cluster):
    """Return the services' routes in API format, including a pending certificate, a failed one and a node with a port conflict."""
    now = datetime.now(UTC)
    port_conflicts = {"host-3": "port 443 is in use by nginx"}
    routes = []
    for i, service in enumerate(candidate for candidate in cluster["services"] if candidate["urls"]):
        error = {1: "the certificate is being issued", 2: "shop8.example.com: DNS lookup failed (NXDOMAIN)"}.get(i)
        expires_at = None if error else (now + timedelta(days=80 - i)).isoformat()
        validity = {"Since": (now - timedelta(days=10 + i)).isoformat(), "Until": expires_at}
        routes.append(
            {
                "Address": service["urls"][0].removeprefix("https://"),
                "URL": service["urls"][0],
                "Shown": service["urls"][0],
                "Service": service["name"],
                "ServiceID": service["id"],
                "Port": 8000,
                "Settings": {"Strip": True, "Allow": ["10.0.0.0/8"], "Rate": "20/s"} if i == 0 else {},
                "Certificate": {"Issuer": "Let's Encrypt (R11)", "Renewal": expires_at, **validity}
                if expires_at
                else None,
                "Pending": i == 1,
                "Down": i == 2,
                "Until": expires_at,
                "Troubles": [
                    *([error] if error else []),
                    *(f"node {name}: {reason}" for name, reason in port_conflicts.items()),
                ],
                "Nodes": port_conflicts,
                "Steps": {
                    "node host-3: port 443 is in use by nginx": (
                        "resolve the conflict (`ss -lntp` on that node lists the listeners), or point DNS only at other nodes"
                    )
                },
            }
        )
    return routes


def generate_volumes(cluster):
    """Return volumes for the first services: backed up, moving, with a down primary, with data from a former primary, and with a
    replication error.
    """
    now, hosts = datetime.now(UTC), cluster["nodes"]
    states = [
        {"BackedUp": (now - timedelta(hours=3)).isoformat(), "Target": "offsite"},
        {"Moving": hosts[1]["name"]},
        {"Home": hosts[-1]["name"]},
        {"Aside": [{"Node": hosts[1]["name"], "Name": "data.before-2"}]},
        {"Trouble": f"no node can hold a replica: less than 40GB free on {hosts[1]['name']}", "Copies": []},
    ]
    volumes = [
        {
            "Name": name,
            "Home": "",
            "Nodes": [{"ID": host["id"], "Name": host["name"], "State": "ready"}],
            "Services": [],
        }
        for name, host in (("cache", hosts[0]), ("data.before-2", hosts[1]))
    ]
    for service, state in zip(cluster["services"], states, strict=False):
        primary = next(host for host in hosts if host["name"] == state.get("Home", hosts[0]["name"]))
        replica = {"Node": hosts[1]["name"], "State": "ready", "Taken": (now - timedelta(seconds=40)).isoformat()}
        volumes.append(
            {
                "Name": f"{service['name']}_data",
                "Home": primary["name"],
                "HomeState": primary["state"],
                "Nodes": [{"ID": primary["id"], "Name": primary["name"], "State": primary["state"]}],
                "BackupNodes": [primary["id"]],
                "Services": [service["name"]],
                "BackupEntry": {"Stack": service["stack"], "Keys": ["x-shoal", "paths", "./data"]},
                "Size": 40 * 10**9,
                "Wanted": 1,
                "Copies": [replica],
                **state,
            }
        )
    return volumes


def generate_status(cluster):
    """Return the findings about failed services and down nodes."""
    failures = [("tasks", "service", each, each["health"]["why"]) for each in cluster["services"]]
    failures += [("nodes", "node", each, each["reason"]) for each in cluster["nodes"]]
    return {
        "Problems": [
            {
                "Level": "error",
                "Check": check,
                "Subject": subject["name"],
                "SubjectType": subject_type,
                "Stack": subject.get("stack", ""),
                "InProgress": False,
                "Text": f"{subject['name']}: {text}",
                "Remedy": "run `shoal doctor`",
            }
            for check, subject_type, subject, text in failures
            if text
        ],
    }


def generate_fixed_responses():
    """Return the responses to GET requests that do not depend on the generated cluster, by path."""
    user = {"Name": "ci", "Role": "deploy", "Stacks": ["shop"], "Web": ["*.shop.example.com"]}
    target = {"Name": "offsite", "Repository": "s3:https://s3.example.com/backups", "Env": [], "Cluster": True}
    manager = {"ID": "node0000", "Name": "host-1", "Host": "tcp://10.0.0.1:2376", "State": "listening", "Reason": ""}
    return {
        "/shoal/v1/cluster/api": {"IsEnabled": True, "Port": 2376, "Managers": [manager]},
        "/shoal/v1/cluster/dashboard": {"IsEnabled": False, "Hostname": "", "URL": ""},
        "/shoal/v1/cluster/undeployed-variables": [],
        "/shoal/v1/cluster/web/check": {},
        "/shoal/v1/volumes/targets": [target],
        "/shoal/v1/cluster/users": [{"ID": "user0", "CreatedAt": "2026-01-12T09:14:07Z", "Spec": user}],
    }


class MockDashboardServer:
    """Serves one generated cluster. Tests modify it with `change` and close all watch streams with `close_streams`."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.revision = 1
        self.streams = set()  # one queue of lines per watcher; None closes the stream
        self.token = None  # if set, required for login
        self.tickets = tickets.AuthTicketStore()
        self.is_unavailable = False  # if set, only the page and its session are served
        self.role = "admin"
        self.host = "localhost"
        self.responses = generate_fixed_responses()

    def app(self):
        app = web.Application(middlewares=[self._authenticate])
        app.router.add_get("/dashboard/", self._file)
        app.router.add_get("/dashboard/session", self._session)
        app.router.add_post("/dashboard/session", self._login)
        app.router.add_get(SIGN_IN_PATH, self._provider)
        app.router.add_post(TICKET_PATH, self._ticket)
        app.router.add_get("/shoal/v1/cluster/watch", self._watch)
        app.router.add_get("/shoal/v1/cluster/status", self._status)
        app.router.add_get("/shoal/v1/cluster/usage", self._usage)
        app.router.add_get("/shoal/v1/cluster/volumes", self._volumes)
        app.router.add_get("/shoal/v1/cluster/stacks/{name}", self._stack)
        app.router.add_get("/shoal/v1/cluster/web", self._web)
        app.router.add_get("/shoal/v1/cluster/web/history", self._web_history)
        app.router.add_get("/shoal/v1/cluster/web/requests", self._web_requests)
        app.router.add_get("/shoal/v1/cluster/web/settings", self._web_settings)
        app.router.add_get("/shoal/v1/cluster/receivers", self._receivers)
        app.router.add_get("/dashboard/{file:.+}", self._file)
        app.router.add_route("*", "/{path:.*}", self._fixed_response)
        app.on_shutdown.append(self._stop)
        return app

    def change(self, deleted=None, **kinds):
        self.revision += 1
        for kind, items in kinds.items():
            by_id = {item["id"]: item for item in self.cluster[kind]}
            self.cluster[kind] = list((by_id | {item["id"]: item for item in items}).values())
        for kind, ids in (deleted or {}).items():
            self.cluster[kind] = [item for item in self.cluster[kind] if item["id"] not in ids]
        for queue in self.streams:
            queue.put_nowait({"type": "change", "revision": self.revision, "gone": deleted or {}, **kinds})

    def close_streams(self):
        for queue in self.streams:
            queue.put_nowait(None)

    async def _stop(self, _app):
        self.close_streams()

    @web.middleware
    async def _authenticate(self, request, handler):
        is_public = (
            request.path.startswith("/dashboard/") and request.path not in ("/dashboard/session", TICKET_PATH)
        ) or request.path == SIGN_IN_PATH
        token = tickets.bearer_token(request) or self.tickets.redeem(tickets.ticket_key_from_request(request)).decode()
        if self.token and not is_public and token != self.token:
            return web.json_response({"message": "the token is no longer valid"}, status=401)
        if self.is_unavailable and not request.path.startswith("/dashboard/"):
            return web.json_response({"message": "no manager responds"}, status=503)
        response = await handler(request)
        if not response.prepared:
            response.headers.update(SECURITY_HEADERS)
        return response

    async def _file(self, request):
        """Respond from memory, because aiohttp can leak the file that it is opening when the browser disconnects."""
        file = DASHBOARD_DIST / request.match_info.get("file", "index.html")
        if not file.is_file():
            raise web.HTTPNotFound
        return web.Response(body=file.read_bytes(), content_type=mimetypes.guess_type(file)[0])

    async def _ticket(self, request):
        ticket, key = tickets.new_auth_ticket(request.query["for"])
        self.tickets.add(key, self.token.encode())
        return web.json_response({"ticket": ticket})

    async def _session(self, _request):
        user_info = {
            "name": "ann",
            "role": self.role,
            "stacks": ["shop"],
            "allowed": route_policy.allowed_api_routes(self.role),
        }
        user = user_info if self.token else None
        return web.json_response({"user": user, "server": "host-1", "host": self.host, "version": "0.2.0"})

    async def _provider(self, _request):
        return web.json_response({"address": "", "name": ""})

    async def _login(self, _request):
        return web.json_response({"token": self.token})

    async def _watch(self, request):
        response = http.create_stream_response(request, headers={"Content-Type": "application/x-ndjson"})
        await response.prepare(request)
        queue = asyncio.Queue()
        self.streams.add(queue)
        line = {"type": "all", "revision": self.revision, **self.cluster}
        try:
            with contextlib.suppress(ConnectionError):  # the browser disconnected
                while line is not None:
                    await response.write(json.dumps(line).encode() + b"\n")
                    line = {"type": "still"}
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(KEEPALIVE_INTERVAL):
                            line = await queue.get()
        finally:
            self.streams.discard(queue)
        return response

    async def _status(self, _request):
        return web.json_response(generate_status(self.cluster))

    async def _web(self, _request):
        return web.json_response(generate_routes(self.cluster))

    async def _web_history(self, _request):
        now = int(time.time()) // 300 * 300
        latencies = {"P50": 0.02, "P95": 0.08, "P99": 0.25, "Max": 0.4}
        points = [{"At": now - 300 * age, "Total": 900 + age % 50, "Failed": 0, **latencies} for age in range(200)]
        points.append({**points[0], "At": now - 300 * 240, "Failed": 12, "Max": 20})
        deploys = [{"At": now - 7200, "Stack": "shop", "Revision": 3}]
        history = {"Since": now - 86400, "Until": now, "Step": 300, "Points": points, "Deploys": deploys}
        return web.json_response({**history, "Missing": []})

    async def _web_requests(self, _request):
        request = {
            "Time": "2026-01-12T09:14:07Z",
            "FirstTime": "2026-01-12T03:10:00Z",
            "Count": 12,
            "Method": "GET",
            "Path": f"/<b>export</b>/{'x' * 100}",
            "Status": 200,
            "Seconds": 19.2,
            "Cause": "slow response",
            "TaskID": "task000000",
            "Node": "host0",
        }
        return web.json_response({"Requests": [request], "Total": 12, "Missing": []})

    async def _stack(self, request):
        stack = next(stack for stack in self.cluster["stacks"] if stack["name"] == request.match_info["name"])
        revisions = generate_revisions(stack)
        return web.json_response({"Name": stack["name"], "Revisions": revisions, "History": revisions, "Serving": []})

    async def _volumes(self, request):
        volumes = generate_volumes(self.cluster)
        return web.json_response({"Volumes": volumes, "Unreachable": []} if "nodes" in request.query else volumes)

    async def _receivers(self, _request):
        spec = {"Name": "operations", "Form": "slack", "Topics": [], "Stacks": []}
        alert = {
            "Topic": "web",
            "Text": f"cannot obtain a certificate: GET http://shop.example.com/{'token' * 30} failed",
        }
        return web.json_response(
            [{"ID": "1", "Spec": spec, "Server": "chat.example.com", "Trouble": "", "Faults": [alert]}]
        )

    async def _web_settings(self, _request):
        texts = {"Directory": "https://acme.example.com/directory", "Email": "ops@example.com"}
        unset = dict.fromkeys(("Profile", "Binding", "DNS", "Labels"), "")
        proxies = {"Trusted": ["10.1.0.0/16"], "TrustedHeaders": [], "ProxyProtocol": False}
        return web.json_response({**texts, **unset, **proxies})

    async def _usage(self, request):
        response = http.create_stream_response(request, headers={"Content-Type": "application/x-ndjson"})
        await response.prepare(request)
        with contextlib.suppress(ConnectionError):  # the browser disconnected
            while True:
                await response.write(json.dumps(self._sample_usage()).encode() + b"\n")
                await asyncio.sleep(3)
        return response

    def _sample_usage(self):
        rng = random.Random()
        tasks = {
            task["id"]: [
                rng.random(),
                rng.randrange(50 << 20, 900 << 20),
                rng.randrange(90000),
                rng.randrange(9000),
            ]
            for task in self.cluster["tasks"]
            if task["state"] == "running"
        }
        nodes = {node["id"]: [rng.random() * node["cpus"], node["memory"] // 3] for node in self.cluster["nodes"]}
        disks = {id: [60 << 30, 20 << 30] for id in nodes}
        requests = {
            service["name"]: [[0, rng.uniform(20, 30), 1, rng.random(), rng.random() / 9], 0, rng.uniform(0.01, 0.02)]
            for service in self.cluster["services"]
            if service["urls"]
        }
        return {"at": time.time(), "tasks": tasks, "nodes": nodes, "disks": disks, "web": requests}

    async def _fixed_response(self, request):
        if request.method == "GET" and request.path in self.responses:
            return web.json_response(self.responses[request.path])
        return web.json_response({"message": f"The mock has no {request.path}."}, status=404)


async def _simulate_task_failures(mock):
    """Fail and restart random tasks continuously, so that the page shows activity."""
    while True:
        task = random.choice([task for task in mock.cluster["tasks"] if task["state"] == "running"])
        now = int(time.time())
        failed = task | {"state": "failed", "desired": "shutdown", "error": "task: non-zero exit (1)", "since": now}
        replacement = task | {
            "id": f"{task['id']}-{now}",
            "state": "starting",
            "created": now,
            "since": now,
            "healthy": None,
        }
        mock.change(tasks=[failed, replacement])
        await asyncio.sleep(2)
        mock.change(tasks=[replacement | {"state": "running"}])
        await asyncio.sleep(1)


async def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tasks", type=int, default=60)
    parser.add_argument("--port", type=int, default=8900)
    parser.add_argument("--token", help="require this token for login")
    parser.add_argument("--still", action="store_true", help="do not simulate task failures")
    args = parser.parse_args()
    mock = MockDashboardServer(generate_cluster(args.tasks))
    mock.token = args.token
    runner = web.AppRunner(mock.app())
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", args.port).start()
    print(f"http://127.0.0.1:{args.port}/dashboard/")  # noqa: T201
    await (asyncio.Event().wait() if args.still else _simulate_task_failures(mock))


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        asyncio.run(main())
