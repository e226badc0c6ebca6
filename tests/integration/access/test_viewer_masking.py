"""Plants marked values in every field that can hold text, and reads every endpoint as each role."""

import json
import re
import sys
import time
from collections.abc import Iterator
from itertools import filterfalse, product
from typing import NamedTuple

import pytest

from common.auth.route_policy import ROUTE_POLICY
from tests.harness.daemon import daemon
from tests.harness.images import busybox_archive
from tests.harness.user_clients import NodeWithUsers
from tests.harness.wait import until

MARK = re.compile(r"marked-[a-z-]*[a-z]")
_IN_COMMANDS = ("entrypoint", "command", "health", "post-start", "pre-stop", "copy-hook", "failed-hook")
STORED = (*_IN_COMMANDS, "hook-env", "env", "label", "setting", "printed")
COMPOSE = """
name: shop
services:
  web:
    image: busybox
    entrypoint: [sh, -c, 'sleep 1000; : "$$@"', "${ENTRYPOINT}"]
    command: --password ${COMMAND}
    environment: {STORED: "${ENV}", LITERAL: marked-literal}
    healthcheck: {test: "echo ${HEALTH} marked-literal", interval: 1s}
    post_start: [{command: "true ${POST_START}", environment: {KEY: "${HOOK_ENV}", SHORT: marked-hook-literal}}]
    pre_stop: [{command: "true ${PRE_STOP}", environment: {KEY: marked-stop-literal}}]
    stop_grace_period: 0s
    volumes: [data:/data, /anonymous, "paths:/srv/${SETTING}"]
    labels: &labels {api.key: "${LABEL}", name: "${LABEL}", image: "${LABEL}", state: "a ${LABEL}"}
    annotations: *labels
    deploy:
      labels: *labels
      placement: {constraints: ["node.labels.zone != ${SETTING}"], preferences: [{spread: "node.labels.${SETTING}"}]}
    working_dir: /srv/${SETTING}
    tmpfs: ["/run/${SETTING}"]
    logging: {driver: json-file, options: {tag: "${SETTING}"}}
    configs: [{source: settings, target: "/etc/${SETTING}"}]
    secrets: [{source: key, target: "${SETTING}"}]
  plain:
    image: busybox
    command: sleep 123456
    stop_grace_period: 0s
  failing:
    image: busybox
    profiles: [failing]
    command: sleep 1000
    post_start: [{command: "false ${FAILED_HOOK}"}]
    stop_grace_period: 0s
  crashing:
    image: busybox
    profiles: [failing]
    command: [sh, -c, 'echo "printed $$URL"; exit 1']
    environment: {URL: "${PRINTED}"}
  unhealthy:
    image: busybox
    profiles: [failing]
    command: sleep 1000
    healthcheck: {test: 'echo "printed $$URL"; exit 1', interval: 1s, retries: 1}
    environment: {URL: "${PRINTED}"}
    stop_grace_period: 0s
  unstartable:
    image: busybox
    profiles: [failing]
    user: ${SETTING}
    x-shoal:
      web: {address: shop.internal, port: 80, headers: {X-Key: "${SETTING}"}, request_headers: {X-Key: "${SETTING}"}}
volumes:
  data: {x-shoal: {copies: 1, pre_copy: "true ${COPY_HOOK}"}, labels: *labels}
  paths:
networks:
  default: {labels: *labels}
configs:
  settings: {content: "${SETTING}", labels: *labels}
secrets:
  key: {environment: SETTING, labels: *labels}
"""
FAILING = ("failing", "crashing", "unhealthy", "unstartable")
ERRORS = ("post_start command", "non-zero exit (1): printed", "unhealthy container: printed", "user marked-deployed")
ROLES = {
    "admin": ["admin"],
    "owner": ["deploy", "--stack=shop"],
    "other": ["deploy", "--stack=blog"],
    "viewer": ["view"],
    "metrics": ["metrics"],
}
# These change something, end only with the container, or ask a registry. Logs are not masked.
NOT_READ = re.compile(
    r"/(logs|wait|search|attach/ws|export|get|backup)$|^/(distribution|dashboard/exec|plugins/priv)|\{cluster_path"
)
ENDLESS = re.compile(r"/cluster/(usage|watch)\?")


class Site(NamedTuple):
    node: NodeWithUsers
    tokens: dict[str, str]
    names: dict[str, list[str]]  # by the path segment before a parameter
    responses: dict[str, str]  # by user


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with daemon() as host:
        host.docker("swarm", "init", "--advertise-addr", host.address)
        host.docker("load", "-i", str(busybox_archive()))
        node = NodeWithUsers(host, tmp_path_factory.mktemp("site"))
        node.shoal("cluster", "api", "enable")
        tokens = {
            name: node.shoal("user", "create", name, "--token", "--role", *role).strip() for name, role in ROLES.items()
        }
        host.docker("service", "create", "-d", "--name", "outside", "--replicas=0", "--no-resolve-image", "busybox")
        _plant_values(node)

        containers = host.docker("ps", "-aq").split()
        tasks = [task["ID"] for task in host.call_api("/tasks")]
        services = [f"shop_{name}" for name in ("web", *FAILING)]
        names = {"containers": containers, "tasks": tasks, "services": services, "stacks": ["shop"]}
        names |= {kind: host.docker(kind[:-1], "ls", "-q").split() for kind in ("configs", "secrets")}
        names |= {"volumes": ["shop_data"], "images": ["busybox"], "networks": ["shop_default"]}
        names["nodes"] = host.docker("node", "ls", "-q").split()
        yield Site(node, tokens, names, {})

        host.docker("rm", "-f", "standalone")
        node.shoal("stack", "rm", "shop")
        until(lambda: not host.docker("ps", "-aq").strip(), "all containers are removed")


def _plant_values(node: NodeWithUsers) -> None:
    """Leave former values in a revision and a previous spec, and deployed values that are no longer stored."""
    (node.directory / "compose.yaml").write_text(COMPOSE)
    for generation in ("former", "deployed"):
        node.shoal("env", "set", *(f"{name.upper().replace('-', '_')}=marked-{generation}-{name}" for name in STORED))
        node.shoal("up", "--wait")
    node.run(sys.executable, "-m", "shoal", "-H", node.host.url, "up", "-d", *FAILING)
    for error in ERRORS:
        until(lambda error=error: error in json.dumps(node.host.call_api("/tasks")), f"a task reports {error}")
    node.shoal("env", "set", "COMMAND=marked-stored-command")

    node.host.docker("run", "-d", "--name", "removed", "-e", "KEY=marked-removed", "busybox", "sleep", "1000")
    node.host.docker("exec", "removed", "true", "marked-removed")
    node.host.docker("rm", "-f", "removed")

    command = ("sh", "-c", "sleep 1000; : marked-standalone")
    health = ("--health-cmd", "true marked-stored-command", "--health-interval", "1s")
    node.host.docker("run", "-d", "--name", "standalone", "-e", "KEY=marked-standalone", *health, "busybox", *command)
    until(lambda: "(healthy)" in node.host.docker("ps", "-f", "name=standalone"), "the health check has run")


def _list_urls(site: Site) -> Iterator[str]:
    query = f"all=1&stream=0&stdout=1&stderr=1&verbose=1&status=1&since=1&until={time.time():.0f}"
    for route in ROUTE_POLICY:
        method, path = route.split()
        if method != "GET" or NOT_READ.search(path):
            continue
        parameters = re.findall(r"(\w*)/(\{\w+\})", path)
        for values in product(*(site.names.get(kind, ["1"]) for kind, _ in parameters)):
            url = path
            for (_, parameter), value in zip(parameters, values, strict=True):
                url = url.replace(parameter, value, 1)
            yield f"{url}?{query}"
    yield from (f"/shoal/v1/cluster/stacks/shop?revision={number}" for number in (1, 2, 3))


def _read(site: Site, user: str, *paths: str, method: str = "GET", timeout: int = 20) -> str:
    urls = (f"https://{site.node.host.address}:2376{path}" for path in paths)
    options = ("-sk", "--noproxy", "*", "-m", str(timeout), "-X", method, "-w", r" <- %{url}\n")
    return site.node.run("curl", *options, "-H", f"Authorization: Bearer {site.tokens[user]}", *urls).stdout


def _read_everything(site: Site, user: str) -> str:
    if user not in site.responses:
        site.responses[user] = _request_everything(site, user)
    return site.responses[user]


def _request_everything(site: Site, user: str) -> str:
    urls = [*_list_urls(site)]
    documents = _read(site, user, *filterfalse(ENDLESS.search, urls))
    streams = _read(site, user, *filter(ENDLESS.search, urls), timeout=3)
    return documents + streams + _read(site, user, "/shoal/v1/checkup", method="POST")


@pytest.mark.parametrize("user", ["viewer", "other", "metrics"])
def test_other_roles_see_no_marked_value(site: Site, user: str) -> None:
    text = _read_everything(site, user)
    leaks = {text[max(0, match.start() - 80) : match.end()] for match in MARK.finditer(text)}
    assert not leaks, "\n".join(leaks)


@pytest.mark.parametrize("user", ["admin", "owner"])
def test_admin_and_owner_see_every_value_of_the_stack(site: Site, user: str) -> None:
    text = _read_everything(site, user)
    planted = {f"marked-{generation}-{name}" for generation in ("former", "deployed") for name in STORED}
    assert planted - {*MARK.findall(text)} <= {"marked-former-failed-hook", "marked-former-printed"}
    assert ("marked-standalone" in text) == (user == "admin")


@pytest.mark.parametrize("user", ["admin", "owner", "viewer"])
def test_failure_summaries_are_masked_for_every_role(site: Site, user: str) -> None:
    documents = _read(site, user, "/tasks", "/shoal/v1/cluster/status", "/shoal/v1/cluster/stacks/shop")
    findings = _read(site, user, "/shoal/v1/checkup", method="POST")

    def read_stream() -> str:
        text = _read(site, user, "/shoal/v1/cluster/watch", timeout=3)
        return text if "non-zero exit" in text and "unhealthy container" in text else ""

    stream = until(read_stream, "the stream has sent the failed tasks")
    assert "printed marked" not in documents + findings + stream
    for text in (documents, stream):
        assert "non-zero exit (1): printed ***" in text
        assert "unhealthy container: printed ***" in text


def test_viewer_sees_values_in_logs(site: Site) -> None:
    assert "printed marked-deployed-printed" in _read(site, "viewer", "/services/shop_crashing/logs?stdout=1")


def test_viewer_sees_commands_without_values(site: Site) -> None:
    text = _read_everything(site, "viewer")
    assert '"Args":["sleep","123456"]' in text
    assert '"Test":["CMD-SHELL","***"]' in text
    assert "post_start command '***' exited with status 1" in text
    assert "exec_start: ***" in text
    assert '"type":"all"' in text  # the stream of changes has started
    assert "sleep 1000; : ***" in text
