"""Tests service networking: load-balanced published ports, DNS names, host-mode ports and networks between services."""

import subprocess
from collections import Counter

from tests.harness.external_client import continuous_requests
from tests.harness.services import WEB, Services
from tests.harness.wait import until

# Serves its version, and finishes in-flight requests before it exits on SIGTERM.
GRACEFUL_WEB_COMMAND = (
    "sh", "-c", 'trap "sleep .3; exit" TERM; mkdir /www; echo $V >/www/index.html; httpd -f -p 80 -h /www & wait; wait',
)  # fmt: skip


def count_responses(services: Services, port: int, count: int, host: str = "127.0.0.1") -> Counter[str]:
    return Counter(services.fetch(port, host).strip() for _ in range(count))


def test_a_published_port_is_balanced_over_all_tasks(services: Services) -> None:
    with services.service(
        "web", "--replicas", "3", "--publish", "8081:80", "--hostname", "{{.Service.Name}}-{{.Task.Slot}}", command=WEB
    ):
        tasks = services.until_running("web", 3)
        names = {f"web-{task['Slot']}" for task in tasks}
        until(lambda: set(count_responses(services, 8081, 6)) == names, "exactly the three tasks respond")
        by_address = count_responses(services, 8081, 30, services.daemon.address)
        assert set(by_address) == names
        assert min(by_address.values()) >= 3
        assert services.inspect("web")["Endpoint"]["Ports"][0]["PublishedPort"] == 8081


def test_published_port_is_reachable_from_outside(services: Services) -> None:
    daemon = services.daemon
    with services.service("web", "--publish", "8082:80", command=WEB):
        services.until_running("web", 1)
        url = f"http://{daemon.address}:8082/"
        command = ["nsenter", f"--net=/run/netns/{daemon.outside}", "--", "curl", "-sS", "--max-time", "3", url]
        until(
            lambda: subprocess.run(command, capture_output=True, check=False).returncode == 0,
            "an external client gets a response",
        )


def test_auto_assigned_port_is_reported_and_reachable(services: Services) -> None:
    with services.service("web", "--publish", "80", command=WEB):
        services.until_running("web", 1)
        port = services.inspect("web")["Endpoint"]["Ports"][0]["PublishedPort"]
        assert 30000 <= port <= 32767
        until(lambda: services.fetch(port), "the assigned port responds")


def test_port_used_by_another_service_is_rejected(services: Services) -> None:
    with services.service("one", "--publish", "8083:80", command=WEB):
        args = (
            "service",
            "create",
            "--detach",
            "--no-resolve-image",
            "--name",
            "two",
            "--publish",
            "8083:80",
            "busybox",
        )
        refused = services.daemon.docker_result(*args)
        assert refused.returncode != 0
        assert "port '8083' is already in use by service 'one'" in refused.stderr


def test_rolling_update_drops_no_requests(services: Services) -> None:
    options = ("--replicas", "2", "--publish", "8084:80", "--update-order", "start-first", "--update-monitor", "100ms")
    health = ("--health-cmd", "wget -qO- http://127.0.0.1/", "--health-interval", "100ms", "--stop-signal", "TERM")
    with services.service("web", *options, *health, "--env", "V=1", command=GRACEFUL_WEB_COMMAND):
        services.until_running("web", 2)
        until(lambda: services.fetch(8084), "the service responds")
        with continuous_requests(services.daemon, 8084) as traffic:
            for version in ("2", "3"):
                services.update("web", "--env-add", f"V={version}")
                services.until_running("web", 2, lambda task, env=f"V={version}": env in services.environment(task))
                services.until_update("web", "completed")
        assert traffic.failures == {}
        assert traffic.responses.keys() == {"1", "2", "3"}
        assert sum(traffic.responses.values()) > 100


def test_host_mode_port_is_reachable_and_reported_on_task(services: Services) -> None:
    with services.service("web", "--publish", "mode=host,target=80,published=8085", command=WEB):
        [task] = services.until_running("web", 1)
        until(lambda: services.fetch(8085), "the host port responds")
        [port] = task["Status"]["PortStatus"]["Ports"]
        assert (port["TargetPort"], port["PublishedPort"], port["PublishMode"]) == (80, 8085, "host")


def test_services_resolve_each_other_on_shared_network(services: Services) -> None:
    services.daemon.docker("network", "create", "--driver", "overlay", "mesh")
    with (
        services.service(
            "db", "--network", "mesh", "--replicas", "2", "--hostname", "{{.Service.Name}}-{{.Task.Slot}}", command=WEB
        ),
        services.service("app", "--network", "name=mesh,alias=front"),
    ):
        backends = services.until_running("db", 2)
        [app] = services.until_running("app", 1)
        names = {f"db-{task['Slot']}" for task in backends}

        vip = services.inspect("db")["Endpoint"]["VirtualIPs"][0]["Addr"].partition("/")[0]
        assert services.resolve(app, "db") == {vip}
        addresses = {task["NetworksAttachments"][0]["Addresses"][0].partition("/")[0] for task in backends}
        assert services.resolve(app, "tasks.db") == addresses
        until(lambda: len(services.resolve(backends[0], "front")) == 1, "the alias of app resolves to its VIP")

        def all_tasks_respond() -> bool:
            return {services.exec(app, "wget", "-qO-", f"http://{vip}/").strip() for _ in range(6)} == names

        until(all_tasks_respond, "the VIP of db routes to both tasks")
    services.daemon.docker("network", "rm", "mesh")


def test_dnsrr_resolves_to_task_addresses(services: Services) -> None:
    services.daemon.docker("network", "create", "--driver", "overlay", "plain")
    with services.service("db", "--network", "plain", "--replicas", "2", "--endpoint-mode", "dnsrr"):
        tasks = services.until_running("db", 2)
        addresses = {task["NetworksAttachments"][0]["Addresses"][0].partition("/")[0] for task in tasks}
        until(lambda: services.resolve(tasks[0], "db") == addresses, "db resolves to both tasks")
        assert "VirtualIPs" not in services.inspect("db")["Endpoint"]
    services.daemon.docker("network", "rm", "plain")


def test_service_runs_on_host_network(services: Services) -> None:
    with services.service("web", "--network", "host", command=("httpd", "-f", "-p", "8086", "-h", "/etc")):
        services.until_running("web", 1)
        command = services.daemon.inside("curl", "-sS", "http://127.0.0.1:8086/passwd")
        until(
            lambda: "root" in subprocess.run(command, capture_output=True, text=True, check=False).stdout,
            "the service responds",
        )
