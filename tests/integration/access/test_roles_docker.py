"""Tests roles with the Docker and Shoal CLIs against a real node, using the contexts that `shoal user create` writes.

The node has no TLS files: the cluster's CA issues its certificate.
"""

import json
import re
import sys
import time
from collections.abc import Iterable, Iterator
from typing import Any
from unittest.mock import MagicMock

import pytest
from aiohttp import web

from common.auth.caller import DEPLOY, METRICS, VIEW
from common.auth.route_policy import MANAGERS, RESTRICTED_ROLES, ROUTE_FLAGS, ROUTE_POLICY, has_route_flag
from common.settings import DaemonSettings
from manager.api.routes import routes as manager_routes
from manager.api.stacks.followed_name import FollowedNameApi
from manager.api.stacks.service_upgrade import ServiceUpgradeApi
from manager.controllers.certificates.endpoints import WebSettingsApi
from manager.controllers.notifications.endpoints import AlertReceiversApi
from manager.controllers.registry_credentials.endpoints import RegistryCredentialsApi
from manager.recovery.backup.endpoints import ClusterBackupEndpoints
from manager.recovery.migration.endpoints import StoreMigrationEndpoints
from tests.harness.certificates import CertificateAuthority
from tests.harness.daemon import daemon
from tests.harness.existence_leaks import nonexistent_name, normalize_response
from tests.harness.images import busybox_archive
from tests.harness.user_clients import NodeWithUsers
from tests.harness.wait import until
from worker.api.versions.negotiation import MAX_API_VERSION, MIN_API_VERSION
from worker.daemon import WorkerDaemon

COMPOSE = """
services:
  web:
    image: busybox
    command: sh -c "echo hello; sleep 1000"
    stop_grace_period: 0s
    volumes: [data:/data]
    secrets: [key]
volumes: {data: {}}
secrets: {key: {file: ./key}}
"""


@pytest.fixture(scope="module")
def shared_site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeWithUsers]:
    directory = tmp_path_factory.mktemp("site")
    with daemon() as host:
        host.docker("swarm", "init", "--advertise-addr", host.address)
        host.stop()
        ca = CertificateAuthority(directory / "registry")
        certificate, key = ca.issue("registry", use="server", address=host.address)
        registry = ("--registry", "localhost:5000", "--registry", f"{host.address}:5443")
        files = ("--registry-cert", str(certificate), "--registry-key", str(key))
        host.flags = ("--hosts", host.url, "--hosts", "tcp://0.0.0.0:2376", *registry, *files)
        host.start()
        host.docker("load", "-i", str(busybox_archive()))
        (directory / "compose.yaml").write_text(COMPOSE)
        (directory / "key").write_text("secret")
        node = NodeWithUsers(host, directory)
        node.create_user("alice", "deploy", "shop")
        node.create_user("bob", "deploy", "blog")
        node.create_user("vera", "view")
        node.create_user("root", "admin")
        node.docker("bob", "stack", "deploy", "--detach=false", "-c", "compose.yaml", "blog")
        yield node
        for stack in ("shop", "blog"):
            host.docker("stack", "rm", stack, check=False)
        until(lambda: not host.docker("ps", "-aq").strip(), "all containers are removed")


@pytest.fixture
def site(shared_site: NodeWithUsers) -> Iterator[NodeWithUsers]:
    """Provide the node with bob's stack `blog` running, and remove all other services afterwards."""
    yield shared_site
    host = shared_site.host
    for name in {service["Spec"]["Name"] for service in host.call_api("/services")} - {"blog_web"}:
        host.call_api(f"/services/{name}", "DELETE")
    until(
        lambda: all(item["Names"][0].startswith("/blog_web.") for item in host.call_api("/containers/json", all="1")),
        "only the containers of blog remain",
    )


def test_an_imported_context_deploys_and_manages_its_stack(site: NodeWithUsers) -> None:
    site.docker("alice", "stack", "deploy", "--detach=false", "-c", "compose.yaml", "shop")
    assert site.docker("alice", "stack", "ls", "--format", "{{.Name}}").split() == ["shop"]
    assert site.docker("alice", "service", "ls", "--format", "{{.Name}}").split() == ["shop_web"]
    assert "hello" in until(
        lambda: site.docker("alice", "service", "logs", "--raw", "shop_web"), "the service has logged"
    )
    (container,) = site.docker("alice", "ps", "-q").split()
    assert site.docker("alice", "exec", container, "cat", "/run/secrets/key") == "secret"
    site.docker("alice", "service", "scale", "shop_web=2")
    site.docker("alice", "service", "update", "--env-add", "A=1", "shop_web")
    site.docker("alice", "service", "rollback", "shop_web")
    assert len(site.docker("root", "ps", "-q").split()) == 3
    (other,) = site.docker("bob", "ps", "-q").split()
    for command in (("exec", other, "true"), ("logs", other), ("inspect", other), ("service", "rm", "blog_web")):
        assert site.docker_error("alice", *command), command
    assert "not found" in site.docker_error("alice", "network", "inspect", "blog_default")

    def on_network() -> set[str]:
        (network,) = json.loads(site.docker("alice", "network", "inspect", "shop_default"))
        return {id[:12] for id in network["Containers"]}

    until(lambda: on_network() == {*site.docker("alice", "ps", "-q").split()}, "the network shows both tasks")
    site.docker("alice", "stack", "rm", "shop")


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("run busybox true", "(role deploy) is not allowed to"),
        ("service create --name shop_x busybox true", "does not belong to a stack"),
        ("service create --name shop_x -l com.docker.stack.namespace=blog busybox true", "belongs to stack blog"),
        (
            "service create --name shop_x -l com.docker.stack.namespace=shop --mount type=bind,src=/etc,dst=/x busybox",
            "is not allowed to mount /etc",
        ),
        (
            "service create --name shop_x -l com.docker.stack.namespace=shop --cap-add SYS_ADMIN busybox",
            "CAP_SYS_ADMIN",
        ),
        (
            "service create --name shop_x -l com.docker.stack.namespace=shop --network host busybox",
            "is not allowed to use network host",
        ),
        (
            "service create --name shop_x -l com.docker.stack.namespace=shop --mount src=blog_data,dst=/x busybox",
            "is not allowed to use volume blog_data",
        ),
        ("secret create shop_x key", "does not belong to a stack"),
        ("network create x", "role deploy is not allowed to create node-local network"),
        ("network create -d overlay x", "must be named STACK_NAME"),
        ("node update --availability drain self", "(role deploy) is not allowed to"),
        ("swarm leave --force", "(role deploy) is not allowed to"),
        ("swarm join-token worker", "(role deploy) is not allowed to"),
        ("volume ls", "(role deploy) is not allowed to"),
        ("stack deploy -c compose.yaml blog", "blog"),
    ],
)
def test_deploy_role_is_denied_forbidden_commands_with_clear_errors(
    site: NodeWithUsers, command: str, message: str
) -> None:
    assert message in site.docker_error("alice", *command.split())


def test_view_role_is_read_only_and_sees_redacted_secrets(site: NodeWithUsers) -> None:
    flags = ("-e", "PASSWORD=hunter2", "--container-label", "api_token=hunter2", "--stop-signal", "KILL")
    site.host.docker("service", "create", "--detach", "--name", "seen", *flags, "busybox", "sleep", "1000")
    try:
        container = until(
            lambda: site.docker("vera", "ps", "-q", "--filter", "name=seen").strip(), "the task is running"
        )
        for command in (("service", "inspect", "seen"), ("inspect", container)):
            details = site.docker("vera", *command)
            assert "PASSWORD=***" in details
            assert "hunter2" not in details
        # The Docker CLI rounds a relative time down to a whole second, which could exclude the container's events.
        period = ("--since", "1", "--until", f"{time.time():.6f}")
        events = site.docker("vera", "events", *period, "--filter", f"container={container}")
        assert "api_token=***" in events
        site.docker("vera", "service", "ps", "seen")
        assert "(role view) is not allowed to" in site.docker_error("vera", "exec", container, "env")
        assert "(role view) is not allowed to" in site.docker_error("vera", "service", "rm", "seen")
    finally:
        site.host.docker("service", "rm", "seen")


def test_deploy_role_cannot_exec_in_container_with_admin_only_mount(site: NodeWithUsers) -> None:
    """This includes an exec that an admin created in the container."""
    flags = (
        "-l",
        "com.docker.stack.namespace=shop",
        "--mount",
        "type=bind,src=/etc,dst=/host",
        "--stop-signal",
        "KILL",
    )
    site.host.docker("service", "create", "--detach", "--name", "shop_more", *flags, "busybox", "sleep", "1000")
    token = site.shoal("user", "create", "dora", "--role", "deploy", "--stack", "shop", "--token").strip()
    container = until(
        lambda: site.docker("alice", "ps", "-q", "--filter", "name=shop_more").strip(), "the task is running"
    )
    body = {"Cmd": ["cat", "/host/passwd"], "AttachStdout": True}
    admin_exec = site.host.call_api(f"/containers/{container}/exec", "POST", body=body)
    for path in (f"containers/{container}/exec", f"exec/{admin_exec['Id']}/start"):
        auth_options = ("-k", "-H", f"Authorization: Bearer {token}", "-H", "Content-Type: application/json")
        response = site.run(
            "curl", "-s", *auth_options, "-d", '{"Cmd": ["true"]}', f"https://127.0.0.1:2376/{path}"
        ).stdout
        assert "so access to it requires the admin role" in response
    site.host.docker("service", "rm", "shop_more")


def test_revoking_one_token_keeps_the_others_valid(site: NodeWithUsers) -> None:
    first = site.shoal("user", "create", "nina", "--role", "view", "--token").strip()
    second = site.shoal("user", "tokens", "nina", "--add", "night run", "--expires", "24h").strip()

    def status(token: str) -> str:
        auth_options = ("-H", f"Authorization: Bearer {token}", "-o", "none", "-w", "%{http_code}")
        return site.run("curl", "-sk", *auth_options, "https://127.0.0.1:2376/info").stdout

    until(lambda: [status(first), status(second)] == ["200", "200"], "both tokens are accepted")
    table = site.shoal("user", "tokens", "nina", "--format", "{{.Name}}|{{.Kind}}|{{.UsedAt}}")
    assert table.splitlines()[1].startswith("night run|token|")
    until(lambda: "never" not in site.shoal("user", "tokens", "nina"), "the last use of both tokens is recorded")
    id = site.shoal("user", "tokens", "nina", "-q").split()[1]
    assert site.shoal("user", "tokens", "nina", "--revoke", id).strip() == id
    until(lambda: status(second) == "401", "the revoked token is rejected")
    assert status(first) == "200"


def test_user_token_works_as_registry_password(site: NodeWithUsers) -> None:
    for repository in ("shop/web", "blog/web", "shop-eu-web", "base"):
        site.host.docker("tag", "busybox", f"localhost:5000/{repository}")
        site.host.docker("push", f"localhost:5000/{repository}")
    site.shoal("user", "create", "eva", "--role", "deploy", "--stack", "shop-eu")
    tokens = {name: site.shoal("user", "renew", name, "--token").strip() for name in ("alice", "vera")}

    def registry_request(user: str, path: str, method: str = "GET", password: str = "") -> tuple[str, str]:
        address = f"https://{site.host.address}:5443/v2/{path}"
        auth_options = (
            "-u",
            f"{user}:{password or tokens[user]}",
            "--cacert",
            str(site.directory / "registry" / "ca.pem"),
        )
        result = site.run("curl", "-sS", "-X", method, *auth_options, "-w", "\n%{http_code}", address)
        text, _, status = result.stdout.rpartition("\n")
        return status, text

    assert registry_request("alice", "")[0] == registry_request("vera", "")[0] == "200"
    assert registry_request("alice", "", password=tokens["vera"])[0] == "401"
    assert json.loads(registry_request("alice", "_catalog")[1]) == {"repositories": ["base", "shop/web"]}
    assert len(json.loads(registry_request("vera", "_catalog")[1])["repositories"]) == 4
    assert registry_request("alice", "shop/web/manifests/latest")[0] == "200"
    assert "only allows access to the repositories" in registry_request("alice", "blog/web/manifests/latest")[1]
    for endpoint in ("manifests/latest", "tags/list", f"blobs/sha256:{'0' * 64}", "referrers/sha256:x"):
        existing, missing = (registry_request("alice", f"{name}/{endpoint}") for name in ("shop-eu-web", "shop-eu-w3b"))
        assert existing == (missing[0], missing[1].replace("w3b", "web")), endpoint
    assert registry_request("alice", "shop-eu-web/manifests/latest")[0] == "404"
    assert registry_request("alice", "shop/web/blobs/uploads/", "POST")[0] == "202"
    assert registry_request("alice", "blog/web/blobs/uploads/", "POST")[0] == "403"
    assert "only allows pulling" in registry_request("vera", "shop/web/blobs/uploads/", "POST")[1]
    site.shoal("user", "rm", "eva")

    def inspect_distribution(image: str) -> tuple[str, str]:
        """Inspect the image through the Engine API, which queries the registry on the node's loopback."""
        auth_options = ("-k", "-g", "-H", f"Authorization: Bearer {tokens['alice']}")
        result = site.run(
            "curl", "-s", *auth_options, "-w", "\n%{http_code}", f"https://127.0.0.1:2376/distribution/{image}/json"
        )
        text, _, status = result.stdout.rpartition("\n")
        return status, text

    assert inspect_distribution("localhost:5000/shop/web")[0] == inspect_distribution("localhost:5000/base")[0] == "200"
    status, text = inspect_distribution("localhost:5000/blog/web")
    assert (status[0], "sha256" in text) == ("4", False)
    assert "only admins are allowed to use it" in inspect_distribution("[0:0:0:0:0:0:0:1]:5000/blog/web")[1]


_STREAMING_PATHS = ("/events", "/shoal/v1/cluster/watch", "/shoal/v1/cluster/usage", "/{cluster_path}")
_REQUEST_ROUTES_SCRIPT = """
import asyncio, json, ssl, sys
import aiohttp

async def main(host, authority, tokens, routes):
    responses = {}
    context = ssl.create_default_context(cafile=authority)
    async with aiohttp.ClientSession(host, connector=aiohttp.TCPConnector(ssl=context)) as session:
        for role, token in tokens.items():
            for method, path, *body in routes:
                headers = {"Authorization": token} if token else {}
                async with session.request(method, path, headers=headers, json=body[0] if body else None) as response:
                    responses[f"{role} {method} {path}"] = response.status, (await response.content.read(2000)).decode()
    print(json.dumps(responses))

asyncio.run(main(*json.load(sys.stdin)))
"""


def _create_user_header(site: NodeWithUsers, name: str, role: str, *options: str) -> str:
    """Create a user, and return the value of its Authorization header."""
    return f"Bearer {site.shoal('user', 'create', name, '--role', role, *options, '--token').strip()}"


def _request_routes(site: NodeWithUsers, tokens: dict[str, str], requests: list[Any]) -> dict[str, tuple[int, str]]:
    """Send each request in `requests` (method, path, optional body) with each token.

    Return the status and text keyed by "ROLE METHOD PATH".
    """
    ca = site.directory / "ca.pem"
    ca.write_text(site.run("tar", "xOf", "alice.dockercontext", "tls/docker/ca.pem").stdout)
    script_input = json.dumps(["https://127.0.0.1:2376", str(ca), tokens, requests])
    result = site.run(sys.executable, "-c", _REQUEST_ROUTES_SCRIPT, stdin=script_input)
    assert result.returncode == 0, result.stderr
    responses: dict[str, tuple[int, str]] = json.loads(result.stdout)
    return responses


def test_no_route_exposes_containers_or_networks_of_another_stack(site: NodeWithUsers) -> None:
    """Covers the node's own routes in the oldest and newest API versions. Unit tests cover the managers' routes."""
    for user, stack in (("alice", "shop"), ("bob", "blog")):
        site.docker(user, "stack", "deploy", "--detach=true", "-c", "compose.yaml", stack)
        site.host.docker("tag", "busybox", f"localhost:5000/{stack}/web")
        site.host.docker("push", f"localhost:5000/{stack}/web")
    (container,), (own_container,) = (
        until(lambda: site.docker(user, "ps", "-q", "--no-trunc").split(), "the task is running")  # noqa: B023
        for user in ("bob", "alice")
    )
    details = site.host.call_api(f"/containers/{container}/json")
    task = details["Config"]["Labels"]["com.docker.swarm.task.id"]
    exec_config = {"Cmd": ["true"], "AttachStdout": True}
    names = {
        "containers": [container, container[:12], details["Name"].strip("/"), "blog_web.1", task],
        "exec": [site.host.call_api(f"/containers/{container}/exec", "POST", body=exec_config)["Id"]],
        "networks": ["blog_default", site.host.call_api("/networks/blog_default")["Id"]],
        "stacks": ["blog"],
        "distribution": ["localhost:5000/blog/web"],
        "images": ["localhost:5000/blog/web", details["Image"][7:19]],
    }
    routes = [route.split() for route, policy in ROUTE_POLICY.items() if DEPLOY in policy and MANAGERS not in policy]
    cases = [
        (method, f"/v{version}{re.sub('{.*?}', 'NAME', path)}?stdout=1&path=/&stream=0", name)
        for version, limit in ((MIN_API_VERSION, 1), (MAX_API_VERSION, None))
        for method, path in routes
        if "/{" in path and method != "*"
        for name in names[path.partition("/{")[0].rpartition("/")[2]][:limit]
    ]
    token = {DEPLOY: _create_user_header(site, "w-shop", DEPLOY, "--stack", "shop")}
    requests = [
        (method, path.replace("NAME", item), exec_config)
        for method, path, name in cases
        for item in (name, nonexistent_name(name))
    ]
    responses = _request_routes(site, token, requests)
    for method, path, name in cases:
        existing, missing = (
            (status, normalize_response(text, item))
            for item in (name, nonexistent_name(name))
            for status, text in [responses[f"{DEPLOY} {method} {path.replace('NAME', item)}"]]
        )
        assert existing == missing, (method, path, name)
        assert existing[0] >= 400, (method, path, name)
    lists = [
        (method, path)
        for method, path in routes
        if method == "GET" and "{" not in path and path not in _STREAMING_PATHS
    ]
    for endpoint, (status, text) in _request_routes(site, token, lists).items():
        assert status == 200, (endpoint, text)
        assert not re.search(f"blog|{container[:12]}|{task}", text), endpoint
    reads = [
        (method, path.replace("{id}", own_container) + "?stdout=1&path=/&stream=0")
        for method, path in routes
        if "/containers/{" in path
    ]
    for endpoint, (status, text) in _request_routes(
        site, token, [item for item in reads if item[0] == "GET" and "/ws" not in item[1]]
    ).items():
        assert status == 200, (endpoint, text)


def test_every_route_enforces_the_role_table(site: NodeWithUsers) -> None:
    """The requests have no effect, because they name nonexistent objects. Streaming routes are skipped."""
    tokens = {role: _create_user_header(site, f"w-{role}", role) for role in (VIEW, METRICS)}
    tokens |= {DEPLOY: _create_user_header(site, "w-deploy", DEPLOY, "--stack", "none"), "": ""}
    routes = {
        route: re.sub(r"{\w+}", "none", route) for route in ROUTE_POLICY if route.split()[1] not in _STREAMING_PATHS
    }
    responses = _request_routes(site, tokens, [path.split() for path in routes.values()])
    for role in tokens:
        for route, request_line in routes.items():
            status, text = responses[f"{role} {request_line}"]
            if not role:
                assert status == 401, (route, status, text)
                continue
            refused = status == 403 and (f"(role {role}) is not allowed to" in text or request_line.startswith("HEAD"))
            assert refused is (role not in ROUTE_POLICY[route]), (role, route, status, text)


def test_role_table_lists_every_route() -> None:
    """A missing route would become admin-only by accident."""
    daemon = MagicMock()
    daemon._cluster_recovery_routes.return_value = WorkerDaemon._cluster_recovery_routes(daemon)
    node = _route_keys([*WorkerDaemon.local_only_routes(daemon, MagicMock()), *WorkerDaemon.shared_routes(daemon)])
    manager = [
        *manager_routes(MagicMock()),
        *StoreMigrationEndpoints(MagicMock(), DaemonSettings(), "").routes(),
        *ClusterBackupEndpoints(*[MagicMock()] * 4).routes(),
        *FollowedNameApi(MagicMock(), MagicMock()).routes(),
        *ServiceUpgradeApi(MagicMock(), MagicMock(), MagicMock()).routes(),
        *AlertReceiversApi(MagicMock()).routes(),
        *WebSettingsApi(MagicMock()).routes(),
        *RegistryCredentialsApi(MagicMock(), MagicMock()).routes(),
    ]
    clients = _route_keys(
        route
        for route in manager
        if not route.path.startswith("/shoal/v1/") or route.path.startswith("/shoal/v1/cluster/")
    )
    assert node | clients == ROUTE_POLICY.keys()
    extended = {"GET /shoal/v1/cluster/status"}  # the daemon adds its suspended tasks to the manager's response
    assert (clients - node) | extended == {route for route in ROUTE_POLICY if has_route_flag(route, MANAGERS)}
    assert set().union(*ROUTE_POLICY.values()) == {*RESTRICTED_ROLES, *ROUTE_FLAGS}


def _route_keys(routes: Iterable[web.RouteDef]) -> set[str]:
    return {f"{route.method} {re.sub(r':.+}', '}', route.path)}" for route in routes}
