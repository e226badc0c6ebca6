"""Tests clean shutdowns of real nodes: one after the other, and then all at once."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from examples.lab.host import Host
from tests.harness.lab import ClusterLab, call_host_api, lab, service_containers
from tests.harness.load import load

pytestmark = pytest.mark.long

COMPOSE_FILE = """
x-writer: &writer
  image: busybox
  command: sh -c 'trap "echo stop >>/data/log; exit 3" TERM; echo start >>/data/log; sleep 1d & wait'
x-server: &server
  image: busybox
  init: true
  command: sh -c 'echo served >/index.html; exec httpd -f -h /'
  healthcheck: {test: wget -q -O /dev/null 127.0.0.1, interval: 1m, start_period: 1m, start_interval: 1s}
services:
  db: {<<: *writer, volumes: ["data:/data"]}
  files: {<<: *writer, volumes: ["files:/data"]}
  cache:
    image: busybox
    command: sh -c 'trap "echo saved >/data/dump; exit" TERM; sleep 1d & wait'
    volumes: [/data]
  web: {<<: *server, ports: ["8080:80"]}
  edge: {<<: *server, ports: ["8081:80"], deploy: {mode: global}}
volumes:
  data: {x-shoal: {copies: 1, every: 1h}}
  files:
"""


def find_host(hosts: list[Host], service: str) -> Host:
    return next(host for host in hosts if service_containers(host, service))


def inspect_volume(host: Host) -> dict:
    return next(volume for volume in call_host_api(host, "/shoal/v1/cluster/volumes") if volume["Name"] == "shop_data")


def wait_until_settled(hosts: ClusterLab) -> None:
    cluster = hosts.cluster
    cluster.until_ready()
    for service, count in (("shop_db", 1), ("shop_files", 1), ("shop_cache", 1), ("shop_web", 1), ("shop_edge", 3)):
        cluster.until(lambda: sum(len(service_containers(host, service)) for host in hosts.hosts) == count, service)  # noqa: B023
        cluster.until_running(service, count)
    cluster.until(lambda: any(copy["Taken"] for copy in inspect_volume(hosts.hosts[0])["Copies"]), "a replica exists")


def list_copies(hosts: ClusterLab) -> list[str]:
    """Return a host's name for each volume, replica or set-aside volume that it has of shop_data."""
    patterns = ("shoal/volumes/shop_data*", "shoal/volumes/.copies/shop_data")
    return [host.name for host in hosts.hosts for pattern in patterns for _ in host.disk.glob(pattern)]


def test_reboots_fail_no_request_and_report_no_crash_or_loss(tmp_path: Path) -> None:
    with lab(managers=3, workers=0) as hosts:
        (tmp_path / "compose.yaml").write_text(COMPOSE_FILE)
        hosts.hosts[0].shoal("up", "--wait", "-f", str(tmp_path / "compose.yaml"), "-p", "shop")
        wait_until_settled(hosts)
        copies = list_copies(hosts)
        files_host = find_host(hosts.hosts, "shop_files")
        cache_host = find_host(hosts.hosts, "shop_cache")

        for host in hosts.hosts:
            others = [other for other in hosts.hosts if other is not host]
            options = {"hosts": [other.ip for other in others], "concurrency": 1, "pause": 0.05}
            with load(hosts, 8080, **options) as web, load(hosts, 8081, **options) as edge:
                host.shut_down()
                assert not (host.disk / "shoal/volumes/shop_data").exists(), "the volume has left before the shutdown"
                hosts.cluster.until_running("shop_db", 1, without=[host])
                host.start()
                wait_until_settled(hosts)
            assert find_host(hosts.hosts, "shop_cache") is cache_host
            assert web.failures == edge.failures == {}
            assert list_copies(hosts) == copies

        with ThreadPoolExecutor() as pool:
            list(pool.map(Host.shut_down, hosts.hosts))
        for host in hosts.hosts:
            host.start()
        wait_until_settled(hosts)

        assert not any("timed out waiting for tasks" in host.log.read_text() for host in hosts.hosts)
        assert not [task for task in call_host_api(files_host, "/tasks") if task["Status"]["State"] == "failed"]
        assert not inspect_volume(files_host)["Losses"]
        assert list_copies(hosts) == copies
        assert find_host(hosts.hosts, "shop_files") is files_host

        log = find_host(hosts.hosts, "shop_db").disk / "shoal/volumes/shop_data/_data/log"
        hosts.cluster.until(lambda: log.read_text().endswith("start\n"), "the writer has started")
        restarts = log.read_text().count("stop")
        assert restarts >= 2
        assert log.read_text() == "start\nstop\n" * restarts + "start\n"
