"""Replays every API route at the dashboard's domain, as each role and as nobody, against tests/harness/role_routes.py.

The dashboard can request only these routes, so the replay includes any request that is added to it. test_roles_docker.py checks that
the route policy lists every route.
"""

import json
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import product
from pathlib import Path
from typing import NamedTuple
from unittest.mock import MagicMock
from urllib.parse import quote

import pytest

from common.auth.caller import ADMIN, DEPLOY, METRICS, ROLES, VIEW
from common.auth.route_policy import RESTRICTED_ROLES, ROUTE_POLICY
from common.protocol import users_api
from common.web.dashboard import SESSION_PATH, SIGN_IN_PATH, TICKET_PATH
from manager.api.routes import routes as manager_routes
from tests.dashboard.form_actions import CLOSED_PORT, CLUSTER, FORM_ACTIONS, REPOSITORY
from tests.harness.daemon import Daemon, daemon
from tests.harness.dashboard_domain import DOMAIN_PATH, DomainClient, dashboard_domain
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.role_routes import is_meant_for_role
from tests.harness.wait import until
from worker.api.public_endpoints import UnauthenticatedEndpoints

PRIVATE_VALUE = "private-value-of-a-stack"
COMPOSE_FILE = f"""
services:
  web:
    image: localhost:5000/${{COMPOSE_PROJECT_NAME}}
    command: sleep 3600
    stop_signal: SIGKILL
    environment: {{PASSWORD: {PRIVATE_VALUE}}}
    secrets: [key]
    configs: [settings]
secrets: {{key: {{file: compose.yaml}}}}
configs: {{settings: {{content: text}}}}
"""
MALFORMED_BODY = b"{"  # is rejected after the permission check, so the request has no effect
QUERY = f"?stdout=1&path=/etc/passwd&stream=0&term={CLOSED_PORT}/none"
CHANGING_BODY = {"Repair": True, "Name": "new", "Data": "AAAA", "Cmd": ["true"], "Set": {"SIZE": "2"}, "Image": "x"}
CHANGING_QUERY = "&repair=1&force=1&check=1&dry-run=0&to=1"
# Reads come first and removals last, so that the objects exist for as long as possible.
ROUTES = sorted(
    (route for route in ROUTE_POLICY if not route.startswith("*")),
    key=lambda route: ["GET", "HEAD", "PUT", "POST", "DELETE"].index(route.split()[0]),
)
ROUTES_THAT_END_SESSIONS = (f"POST {DOMAIN_PATH}/replace-key", f"DELETE {DOMAIN_PATH}")
# The path segments before parameters that name no stack's object. Previews and images have tests of their own.
OTHER_KINDS = ("nodes", "previews", "preview-groups", "images", "distribution")


class Reply(NamedTuple):
    status: int
    text: str  # empty for a stream


class Site(NamedTuple):
    """Holds a node whose deploy user has the stacks `shop` and `site`, but not `blog`. `sessions` are by role."""

    node: Daemon
    client: DomainClient
    sessions: dict[str, str]

    def send(self, token: str, method: str, path: str, body: object = None) -> Reply:
        with self.client.stream(method, path, body, token=token) as response:
            is_stream = response.status < 400 and response.length is None
            return Reply(response.status, "" if is_stream else response.read().decode(errors="replace"))

    def replay(self, token: str, route: str, name: str = "missing", body: object = MALFORMED_BODY) -> Reply:
        method = route.split()[0]
        return self.send(token, method, fill_path(route, name), None if method in ("GET", "HEAD") else body)

    def replay_with_ticket(self, token: str, route: str) -> Reply:
        path = fill_path(route, "missing")
        ticket = self.client.request("POST", f"{TICKET_PATH}?for={quote(path, safe='')}", token=token).json()["ticket"]
        return self.send("", "GET", f"{path}&ticket={ticket}")

    def name_objects(self, stack: str) -> dict[str, str]:
        """Return an object of the stack for each path segment that precedes a parameter."""
        (task,) = self.node.call_api("/tasks", filters=f'{{"service": ["{stack}_web"]}}')
        container = task["Status"]["ContainerStatus"]["ContainerID"]
        spec = task["Spec"]["ContainerSpec"]
        return {
            "stacks": stack,
            "services": task["ServiceID"],
            "tasks": task["ID"],
            "containers": container,
            "exec": self.node.call_api(f"/containers/{container}/exec", "POST", body={"Cmd": ["true"]})["Id"],
            "networks": f"{stack}_default",
            "secrets": spec["Secrets"][0]["SecretID"],
            "configs": spec["Configs"][0]["ConfigID"],
        }


def fill_path(route: str, name: str) -> str:
    if kind_of_parameter(route) in ("images", "distribution"):
        name = f"{CLOSED_PORT}/{name}"  # a bare name would refer to Docker Hub
    return re.sub(r"{.*?}", name, route.split()[1]) + QUERY


def kind_of_parameter(route: str) -> str:
    prefix, has_parameter, _ = route.partition("/{")
    return prefix.rpartition("/")[2] if has_parameter else ""


def list_role_routes(role: str) -> list[str]:
    return [route for route in ROUTES if is_meant_for_role(route, role)]


def list_stack_routes() -> list[str]:
    """Return the deploy role's routes that name an object of a stack."""
    return [route for route in list_role_routes(DEPLOY) if kind_of_parameter(route) not in ("", *OTHER_KINDS)]


def list_internal_routes() -> list[str]:
    """Return the routes that only a manager's own daemon may call."""
    routes = {f"{route.method} {re.sub(':.*?}', '}', route.path)}" for route in manager_routes(MagicMock())}
    routes |= {
        f"POST {users_api.PROVIDER_PATH}",
        f"POST {users_api.CREDENTIAL_USE_PATH}",
        "PUT /shoal/v1/tickets/{key}",
    }
    return sorted(route for route in routes if " /shoal/v1/" in route and route not in ROUTE_POLICY)


def is_denied_to_role(reply: Reply, role: str, route: str) -> bool:
    return reply.status == 403 and (f"(role {role}) is not allowed to" in reply.text or route.startswith("HEAD"))


def deploy_stack(node: Daemon, name: str, compose_file: Path) -> None:
    node.docker("tag", "busybox", f"localhost:5000/{name}")
    node.docker("push", f"localhost:5000/{name}")
    result = node.shoal("up", "--wait", "-p", name, "-f", str(compose_file))
    assert result.returncode == 0, result.stderr
    node.call_api(f"{CLUSTER}/stacks/{name}/variables", "POST", body={"Set": {"SIZE": "1"}})


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    compose_file = tmp_path / "compose.yaml"
    compose_file.write_text(COMPOSE_FILE)
    with daemon("--registry", "localhost:5000") as node:
        node.docker("load", "-i", str(busybox_archive()))
        node.docker("swarm", "init", "--advertise-addr", node.address)
        node.docker("secret", "create", "git-token", "-", stdin="token")
        node.call_api(f"{CLUSTER}/stacks/site/follow", "POST", body={"URL": REPOSITORY})
        for stack in ("shop", "blog"):
            deploy_stack(node, stack, compose_file)

        with dashboard_domain(node, tmp_path) as client:
            yield Site(node, client, {role: sign_in(node, client, role) for role in ROLES})


def sign_in(node: Daemon, client: DomainClient, role: str) -> str:
    user = {"Name": role, "Role": role, "Stacks": ["shop", "site"] if role == DEPLOY else []}
    token = node.call_api(f"{CLUSTER}/users", "POST", body=user)["Token"]
    until(lambda: client.request("GET", "/_ping", token=token).status == 200, "the token is accepted")
    return client.request("POST", SESSION_PATH, token=token).json()["token"]


def check_nobody_gets_anything(site: Site) -> None:
    public = {f"{method} {path}" for method, path in UnauthenticatedEndpoints(MagicMock())._handlers}
    others = [*sorted(public - {f"GET {SIGN_IN_PATH}", f"POST {SIGN_IN_PATH}"}), "GET /v2/", "GET /debug/pprof"]
    for route in (*ROUTES, *others, *list_internal_routes()):
        for versioned in (route, route.replace(" /", " /v1.47/", 1)):
            reply = site.replay("", versioned, "shop")
            assert reply.status == 401, (versioned, reply)
        reply = site.replay("shoal_invalid", route, "shop")
        assert reply.status in (401, 429), (route, reply)
    assert site.client.request("GET", SIGN_IN_PATH).json() == {"address": "", "name": ""}


def check_role_gets_only_its_routes(site: Site, role: str) -> None:
    allowed = list_role_routes(role)
    for route in ROUTES:
        replies = [site.replay(site.sessions[role], route)]
        if route.startswith("GET"):
            replies.append(site.replay_with_ticket(site.sessions[role], route))
        for reply in replies:
            assert reply.status not in (401, 429), (role, route, reply)
            assert is_denied_to_role(reply, role, route) == (route not in allowed), (role, route, reply)
            assert role != DEPLOY or "blog" not in reply.text, (route, reply)


def check_internal_routes_are_unreachable(site: Site) -> None:
    for role, session in site.sessions.items():
        for route in list_internal_routes():
            reply = site.replay(session, route)
            assert reply.status in (403, 404, 405), (role, route, reply)
            if role != ADMIN:  # the daemon forwards every path below /services to its manager
                reply = site.replay(session, route.replace(" /", " /services/%2e%2e/", 1))
                assert reply.status in (403, 404, 405), (role, route, reply)


def check_viewer_reads_no_values(site: Site) -> None:
    objects = site.name_objects("blog")
    assert PRIVATE_VALUE in site.replay(site.sessions[ADMIN], "GET /services/{id}", objects["services"]).text
    for route in list_role_routes(VIEW):
        if route.startswith("GET"):
            reply = site.replay(site.sessions[VIEW], route, objects.get(kind_of_parameter(route), "missing"))
            assert PRIVATE_VALUE not in reply.text, route


def check_foreign_stack_seems_missing(site: Site) -> None:
    objects = site.name_objects("blog")
    before = site.node.call_api("/services/blog_web")["Version"]
    for route in list_stack_routes():
        name = objects[kind_of_parameter(route)]
        missing_name = "0" * len(name)
        foreign = site.replay(site.sessions[DEPLOY], route, name, {})
        missing = site.replay(site.sessions[DEPLOY], route, missing_name, {})
        assert foreign.status in (400, 403, 404), (route, foreign)
        assert foreign == (missing.status, missing.text.replace(missing_name, name)), route
    assert site.node.call_api("/services/blog_web")["Version"] == before


def check_own_stack_is_accessible(site: Site) -> None:
    objects = site.name_objects("shop")
    for route in list_stack_routes():
        if route.endswith("/wait"):  # would wait for the container's exit
            continue
        name = objects[kind_of_parameter(route)]
        reply = site.replay(site.sessions[DEPLOY], route, name)
        assert reply.status not in (401, 403, 429) or "is in use by" in reply.text, (route, reply)
        if route.startswith("GET"):
            assert reply.status == site.replay(site.sessions[ADMIN], route, name).status, (route, reply)


def check_admin_gets_every_route(site: Site) -> None:
    session = site.sessions[ADMIN]
    for route in ROUTES:
        if route not in ROUTES_THAT_END_SESSIONS:
            reply = site.replay(session, route)
            assert reply.status not in (401, 403, 429), (route, reply)
            assert "internal error" not in reply.text, (route, reply)


def test_every_route_enforces_the_roles(site: Site) -> None:
    with ThreadPoolExecutor() as pool:  # these send thousands of requests, none of which has an effect
        checks = [pool.submit(check_role_gets_only_its_routes, site, role) for role in RESTRICTED_ROLES]
        checks.append(pool.submit(check_nobody_gets_anything, site))
        checks.append(pool.submit(check_internal_routes_are_unreachable, site))
    for check in checks:
        check.result()

    check_viewer_reads_no_values(site)
    check_foreign_stack_seems_missing(site)

    # These steps change the cluster.
    check_own_stack_is_accessible(site)
    check_admin_gets_every_route(site)


def run_ip_in_task(node: Daemon, *arguments: str) -> str:
    container = node.docker("ps", "-q", "-f", "name=shop_web").strip()
    pid = node.call_api(f"/containers/{container}/json")["State"]["Pid"]
    return run("nsenter", f"--net=/proc/{pid}/ns/net", "ip", *arguments)


def read_state(node: Daemon) -> dict[str, object]:
    """Return what a request could change in the cluster or on its node."""
    state: dict[str, object] = {}
    for path in ("/services", "/tasks", "/secrets", "/configs"):
        state[path] = {each["ID"]: each["Version"] for each in node.call_api(path)}
    for path in ("/networks", "/images/json"):
        state[path] = {each["Id"] for each in node.call_api(path)}
    state["nodes"] = [each["Spec"] for each in node.call_api("/nodes")]
    state["containers"] = node.docker("ps", "-a", "--format", "{{.ID}} {{.Names}} {{.State}}")
    state["volumes"] = node.docker("volume", "ls", "-q")
    state["tags"] = node.call_api("/shoal/v1/registry/tags", repository="shop")
    state["links"] = {link["ifname"]: link["flags"] for link in json.loads(run_ip_in_task(node, "-j", "link"))}
    state["audit log"] = node.shoal("events", "--audit", "--since", "1h", "--until", "0s", "-f", "user=view").stdout
    return state


def test_readers_change_nothing_with_real_bodies(site: Site) -> None:
    objects = site.name_objects("shop") | {"nodes": site.node.docker("node", "ls", "-q").strip(), "volumes": "unused"}
    site.node.docker("volume", "create", "unused")
    run_ip_in_task(site.node, "link", "set", "eth0", "down")  # only a requested repair undoes this
    before = read_state(site.node)

    def send(role: str, route: str) -> None:
        method = route.split()[0]
        path = fill_path(route, objects.get(kind_of_parameter(route), "shop")) + CHANGING_QUERY
        reply = site.send(site.sessions[role], method, path, None if method in ("GET", "HEAD") else CHANGING_BODY)
        assert is_denied_to_role(reply, role, route) != is_meant_for_role(route, role), (role, route, reply)

    routes = [route for route in ROUTES if not route.endswith("/wait")]  # it would wait for the container's exit
    with ThreadPoolExecutor() as pool:
        requests = [pool.submit(send, role, route) for role, route in product((VIEW, METRICS), routes)]
    for request in requests:
        request.result()
    assert site.send(site.sessions[VIEW], "POST", "/shoal/v1/checkup", {}).status == 200
    assert read_state(site.node) == before

    outdated = site.send(site.sessions[ADMIN], "POST", "/shoal/v1/checkup", {"Repair": True})
    assert (outdated.status, "upgrade the client" in outdated.text) == (400, True)
    assert site.send(site.sessions[ADMIN], "POST", "/shoal/v1/repair").status == 200
    assert read_state(site.node)["links"] != before["links"]


def test_forms_are_allowed_for_the_same_roles_as_their_commands(site: Site) -> None:
    """Send the forms' real bodies. An admin's would undo the setup, so they are sent only as the other roles."""
    for action in FORM_ACTIONS.values():
        for request in action.requests:
            method, path = request.route.format(name=request.name, id=request.name).split()
            for role in RESTRICTED_ROLES:
                reply = site.send(site.sessions[role], method, path, request.body)
                expected = range(200, 300) if role in action.roles else (403, 404)
                assert reply.status in expected, (role, request.route, reply)
