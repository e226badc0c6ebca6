"""Tests service routes on one machine with the real HAProxy, using curl as the client."""

import json
import subprocess
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.harness.daemon import Daemon
from tests.harness.failing_site import failing_site_project, visit_front_page
from tests.harness.services import WEB, Services
from tests.harness.wait import until
from worker.network.services.closed_flows import CLOSED_FLOW_TIMEOUT

pytestmark = pytest.mark.debian_haproxy

SHOP_ROUTE = {"Host": "shop.example.com", "Port": 80}


@pytest.fixture(scope="module", autouse=True)
def disable_acme(shoald: Daemon) -> None:
    """Point ACME at a closed local port so that no external CA is contacted."""
    shoald.call_api("/shoal/v1/cluster/web/settings", "POST", body={"Directory": "https://127.0.0.1:1/directory"})


def create_web_service(services: Services, name: str, *routes: dict[str, Any], tasks: int = 1) -> str:
    mode = {"Replicated": {"Replicas": tasks}}
    id = services.create_through_api({"Command": [*WEB]}, Name=name, Web=[*routes], Mode=mode)
    services.until_running(name, tasks)
    return id


CURL = ("curl", "-sk", "--connect-to", "::127.0.0.1:")


def curl(shoald: Daemon, url: str, *options: str) -> str:
    """Run curl in the daemon's network namespace with every hostname mapped to loopback. Return "" if nothing responds."""
    command = [*CURL, "--max-time", "10", *options, url]
    return subprocess.run(shoald.inside(*command), capture_output=True, text=True, check=False).stdout


def until_tasks_respond(shoald: Daemon, count: int) -> None:
    """Wait until `count` different tasks have served the shop. The proxy's own error pages do not count."""
    pages: set[str] = set()

    def has_all_responses() -> bool:
        pages.add(curl(shoald, "https://shop.example.com/", "--fail"))
        return len(pages - {""}) == count

    until(has_all_responses, shoald.tail)


def test_route_serves_https_and_redirects_http(shoald: Daemon, services: Services) -> None:
    create_web_service(services, "shop", SHOP_ROUTE)
    name = services.running("shop")[0]["Status"]["ContainerStatus"]["ContainerID"][:12]
    until(lambda: name in curl(shoald, "https://shop.example.com/"), lambda: shoald.tail())
    assert "location: https://shop.example.com/a?b=c" in curl(shoald, "http://shop.example.com/a?b=c", "-i")
    assert "No service has this address" in curl(shoald, "http://other.example.com/")


def test_localhost_routes_yield_to_published_ports(shoald: Daemon, services: Services) -> None:
    create_web_service(services, "shop", {"Host": "shop.localhost", "Port": 80})
    (shoald.directory / "ca.pem").write_text(shoald.curl("/shoal/v1/web/authority"))
    trusted = ("--no-insecure", "--cacert", str(shoald.directory / "ca.pem"))
    name = services.running("shop")[0]["Status"]["ContainerStatus"]["ContainerID"][:12]
    until(lambda: name in curl(shoald, "https://shop.localhost/", *trusted), shoald.tail)
    before = shoald.log.stat().st_size
    shoald.docker("run", "-d", "--name", "own", "-p", "80:80", "-p", "443:443", "busybox", *WEB)
    try:
        hostname = shoald.call_api("/containers/own/json")["Config"]["Hostname"]
        for url in ("http://127.0.0.1/", f"http://{shoald.address}/", "http://shop.localhost/"):
            until(lambda url=url: hostname in curl(shoald, url), f"the container serves {url}")  # type: ignore[misc]
        until(lambda: services.fetch(80, "::1").strip() in ("", hostname), "the proxy no longer responds on the port")
    finally:
        shoald.remove_containers("own")
    until(lambda: name in curl(shoald, "https://shop.localhost/", *trusted), "the route works again")
    log = shoald.log.read_text()[before:]
    assert not [text for text in ("HAProxy", "web proxy", "proxy cannot serve routes") if text in log]


def test_proxy_keeps_serving_during_daemon_restart(shoald: Daemon, services: Services) -> None:
    create_web_service(services, "shop", SHOP_ROUTE, tasks=2)
    until_tasks_respond(shoald, 2)
    assert 'shoal_web_answers_total{service="shop",status="2xx"}' in shoald.curl("/metrics")
    shoald.kill()
    assert all(curl(shoald, "https://shop.example.com/") for _ in range(4))
    shoald.start()
    names = {task["Status"]["ContainerStatus"]["ContainerID"][:12] for task in services.until_running("shop", 2)}
    shoald.docker("service", "scale", "--detach", "shop=1")
    (remaining,) = services.until_running("shop", 1)
    name = remaining["Status"]["ContainerStatus"]["ContainerID"][:12]
    assert name in names
    until(
        lambda: {curl(shoald, "https://shop.example.com/").strip() for _ in range(3)} == {name},
        "only the remaining task responds",
    )
    refused = shoald.docker_result("run", "--rm", "-p", "80:80", "busybox", "true")
    assert "port is already allocated to the web proxy" in refused.stderr


def test_enabling_traefik_labels_routes_to_existing_service(shoald: Daemon, services: Services) -> None:
    """The labels match those that `shoal up` would write. The password is "test"."""
    labels = {
        "traefik.http.routers.wiki.rule": "Host(`wiki.internal`) || Host(`www.wiki.internal`)",
        "traefik.http.routers.wiki.entrypoints": "websecure",
        "traefik.http.routers.wiki.middlewares": "www,auth",
        "traefik.http.middlewares.www.redirectregex.regex": r"^https?://www\.(.*)",
        "traefik.http.middlewares.www.redirectregex.replacement": "https://${1}",
        "traefik.http.middlewares.auth.basicauth.users": "ann:$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/",
        "traefik.http.services.wiki.loadbalancer.server.port": "80",
    }
    services.create_through_api({"Command": [*WEB], "Labels": labels}, Name="wiki")
    (before,) = services.until_running("wiki", 1)
    assert shoald.shoal("web", "update", "--labels", "traefik").returncode == 0
    until(
        lambda: [task["ID"] for task in services.running("wiki")] != [before["ID"]],
        "a routable task replaces the old one",
    )
    (task,) = services.until_running("wiki", 1)
    name = task["Status"]["ContainerStatus"]["ContainerID"][:12]
    until(lambda: name in curl(shoald, "https://wiki.internal/", "-u", "ann:test"), shoald.tail)
    assert "401" in curl(shoald, "https://wiki.internal/", "-i")
    assert "location: https://wiki.internal/a?b=c" in curl(shoald, "https://www.wiki.internal/a?b=c", "-i")
    assert shoald.shoal("web", "update", "--labels", "none").returncode == 0
    until(lambda: "401" not in curl(shoald, "https://wiki.internal/", "-i"), "the labels are ignored again")


def test_update_and_scaling_drop_no_requests(shoald: Daemon, services: Services) -> None:
    create_web_service(services, "shop", SHOP_ROUTE, tasks=2)
    until_tasks_respond(shoald, 2)
    before = {task["ID"] for task in services.running("shop")}
    codes = shoald.directory / "codes"
    with codes.open("w") as output:
        options = ("--rate", "6000/m", "-o", "/dev/null", "-w", "%{stderr}%{http_code}\n")
        command = shoald.inside(*CURL, *options, "https://shop.example.com/?[1-1000000]")
        client = subprocess.Popen(command, stderr=output)
    try:
        until(codes.read_text, "the client is sending requests")
        services.update("shop", "--force", "--update-order", "start-first")
        services.until_running("shop", 2, lambda task: task["ID"] not in before)
        services.until_update("shop", "completed")
        for count in (4, 1):
            services.update("shop", "--replicas", str(count))
            services.until_running("shop", count)
        until(lambda: len(services.containers("shop")) == 1, "the other tasks have stopped")
    finally:
        client.terminate()
        client.wait()
    assert {*codes.read_text().split("\n")[:-1]} == {"200"}


SLOW_SERVER = """
mkdir -p /www/cgi-bin; hostname >/www/index.html
printf '#!/bin/sh\\ntouch /called; until [ -e /respond ]; do sleep 0.1; done; echo; echo whole' >/www/cgi-bin/slow
chmod +x /www/cgi-bin/slow
until [ -e /listen ]; do sleep 0.1; done; exec httpd -f -p $PORT -h /www
"""


def test_default_update_waits_for_the_new_port_and_for_requests_in_progress(shoald: Daemon, services: Services) -> None:
    """The service has one replica and no health check, changes its port, and is stopped with SIGKILL."""

    def until_waiting_for(port: int) -> dict[str, Any]:
        message = f"waiting for port {port} to accept connections"
        return until(lambda: [t for t in services.tasks("shop") if t["Status"].get("Err") == message], message)[0]

    container = {"Command": ["sh", "-c", SLOW_SERVER], "Env": ["PORT=80"]}
    services.create_through_api(container, Name="shop", Web=[SHOP_ROUTE])
    old = until_waiting_for(80)
    services.exec(old, "touch", "/listen")
    until_tasks_respond(shoald, 1)

    shoald.shoal("service", "update", "--detach", "--env-add", "PORT=81", "--web-add", "shop.example.com:81", "shop")
    new = until_waiting_for(81)
    command = shoald.inside(*CURL, "--max-time", "60", "--data", "x", "https://shop.example.com/cgi-bin/slow")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as request:
        until(lambda: "called" in services.exec(old, "ls", "/"), "the old task receives the request")
        services.exec(new, "touch", "/listen")
        until(lambda: [task["ID"] for task in services.running("shop")] == [new["ID"]], "the old task is stopping")
        until_tasks_respond(shoald, 1)
        services.exec(old, "touch", "/respond")
        assert request.communicate()[0] == "whole\n"
    services.until_update("shop", "completed")


def test_request_scales_service_up_from_zero(shoald: Daemon, services: Services) -> None:
    """The request waits until the new task listens, even without a health check. A denied client does not trigger a scale-up."""
    scaled_to_zero = {"Mode": {"Replicated": {"Replicas": 0}}, "Autoscale": {"Min": 0, "Max": 1}}
    slow_start = ["sh", "-c", 'sleep 2; exec "$@"', "sh", *WEB]
    closed = {"Host": "closed.example.com", "Port": 80, "Allow": ["192.0.2.0/24"]}
    for name, route in (("closed", closed), ("shop", SHOP_ROUTE)):
        services.create_through_api({"Command": slow_start}, Name=name, Web=[route], **scaled_to_zero)
    until(lambda: "308" in curl(shoald, "http://shop.example.com/", "-i"), shoald.tail)
    assert "no task" not in shoald.shoal("web", "ls").stdout, "being scaled to zero is not an error"
    assert "403" in curl(shoald, "https://closed.example.com/")
    response = curl(shoald, "https://shop.example.com/", "--location", "--max-time", "90")
    assert services.inspect("shop")["Spec"]["Mode"]["Replicated"]["Replicas"] == 1, response
    (task,) = services.until_running("shop", 1)
    assert task["Status"]["ContainerStatus"]["ContainerID"][:12] in response
    assert services.inspect("shop")["Scaling"]["Why"] == "web request received"
    assert services.inspect("closed")["Spec"]["Mode"]["Replicated"]["Replicas"] == 0


@pytest.mark.usefixtures("services")  # waits for the proxy and the network, which outlast `shoal down` briefly
def test_variable_that_breaks_every_request_is_reported_until_corrected(shoald: Daemon, tmp_path: Path) -> None:
    file = tmp_path / "compose.yaml"
    project = failing_site_project("busybox")
    project["services"]["web"]["deploy"] = {"update_config": {"order": "stop-first"}}  # no old task to compare with
    file.write_text(json.dumps(project))
    try:
        assert shoald.shoal("up", "-f", str(file), "--wait").returncode == 0
        with visit_front_page(shoald):
            broken = shoald.shoal("env", "set", "-p", "shop", "PASSWORD=wrong", "--apply")
            assert broken.returncode == 0, "nothing is rolled back"
            assert "WARNING: shop.internal: most requests have failed since" in broken.stderr
            assert "revision 2 (variables PASSWORD)" in broken.stderr
            assert shoald.shoal("status", "shop").returncode == 1

            fixed = shoald.shoal("env", "set", "-p", "shop", "PASSWORD=right", "--apply")
            assert "WARNING" not in fixed.stderr
            assert shoald.shoal("status", "shop").returncode == 0
    finally:
        shoald.shoal("down", "-f", str(file))


def closed_flow_timeouts(pid: int, task_address: str) -> list[int]:
    """Return the remaining seconds of each closed flow to the task, in the namespace of a process."""
    flows = (line.split() for line in Path(f"/proc/{pid}/net/nf_conntrack").read_text().splitlines())
    return [int(flow[4]) for flow in flows if flow[5] in ("TIME_WAIT", "CLOSE") and f"dst={task_address}" in flow]


def test_conntrack_forgets_the_connections_of_posts(shoald: Daemon, services: Services) -> None:
    create_web_service(services, "shop", SHOP_ROUTE)
    until_tasks_respond(shoald, 1)
    (task,) = services.running("shop")
    address = task["NetworksAttachments"][0]["Addresses"][0].partition("/")[0]

    def post_and_read_timeouts(pid: int) -> list[int]:
        curl(shoald, "https://shop.example.com/", "-dx")
        return closed_flow_timeouts(pid, address)

    for pid in (shoald.process.pid, task["Status"]["ContainerStatus"]["PID"]):
        assert max(until(partial(post_and_read_timeouts, pid), "a closed flow")) <= CLOSED_FLOW_TIMEOUT
