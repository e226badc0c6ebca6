"""Tests that examples/log-collector, with the real syslog-ng, delivers every line through releases, restarts and outages."""

import platform
import shutil
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.harness.certificates import CertificateAuthority
from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.log_collector import EXAMPLE, TOKEN, LogReceiver, log_receiver, read_guide_settings, write_base_image
from tests.harness.wait import until

# Prints numbered lines in bursts, and their total when it is stopped.
COUNTER = """
trap 'stopped=1' TERM
n=0
while [ -z "$stopped" ]; do
  seq $((n + 1)) $((n + 20))
  n=$((n + 20))
  sleep 0.05
done
echo "total $n"
"""


@dataclass
class Site:
    shoald: Daemon
    receiver: LogReceiver
    project: Path

    def shoal(self, *arguments: str) -> str:
        result = self.shoald.shoal(*arguments)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    def create_service(self, name: str, script: str) -> None:
        options = ("--detach", "--no-resolve-image", "--label", "com.docker.stack.namespace=shop", "--name", name)
        self.shoal("service", "create", *options, "busybox", "sh", "-c", script)

    def deploy_collector(self) -> None:
        """Deploy a changed configuration, which replaces the collector."""
        with open(self.project / "syslog-ng.conf", "a") as config:
            config.write("# changed\n")
        self.shoal("compose", "-f", str(self.project / "compose.yaml"), "up", "--detach", "--build", "--wait")

    def messages_by_task(self, service: str) -> dict[str, set[str]]:
        messages = defaultdict(set)
        for entry in [*self.receiver.entries]:
            if entry.get("service") == service:
                messages[entry["task"]].add(entry["message"])
        return messages

    def count_logged_lines(self, service: str) -> int:
        return self.shoal("service", "logs", "--raw", service).count("\n")

    def expect_every_line(self, service: str, *, tasks: int) -> None:
        def list_incomplete_tasks() -> list[str]:
            received = self.messages_by_task(service)
            incomplete = [
                f"{task} has {len(lines)} lines" for task, lines in received.items() if not is_complete(lines)
            ]
            return incomplete if len(received) == tasks else [f"{len(received)} tasks have sent lines"]

        until(lambda: not list_incomplete_tasks(), lambda: f"all lines arrive: {list_incomplete_tasks()}", timeout=90)


def is_complete(lines: set[str]) -> bool:
    total = len(lines) - 1
    return f"total {total}" in lines and lines.issuperset(map(str, range(1, total + 1)))


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    directory = tmp_path_factory.mktemp("logs")
    ca = CertificateAuthority(directory / "ca")
    project = shutil.copytree(EXAMPLE, directory / "project")
    settings = directory / "shoald.toml"
    settings.write_text(read_guide_settings().replace("/run/log-collector", f"{directory}/run"))

    with (
        daemon("--config", str(settings)) as shoald,
        log_receiver(ca, Path("/run/netns", shoald.outside), shoald.outside_address) as receiver,
    ):
        shoald.docker("swarm", "init", "--advertise-addr", shoald.address, check=False)
        for image in (busybox_archive(), write_base_image(ca)):
            shoald.docker("load", "-i", str(image))
        (project / ".env").write_text(f"LOGS_URL={receiver.url}\nLOGS_TOKEN={TOKEN}\nLOGS_SOCKET_DIR={directory}/run\n")
        site = Site(shoald, receiver, project)
        site.deploy_collector()
        yield site


def test_lines_arrive_unchanged_with_their_source(site: Site) -> None:
    script = r"""printf '  "größer" $HOST \\ %s\n' '{"a": 1}'; echo; printf 'a\0b\n' >&2; printf '%0200000d\n' 0; exec sleep 1000"""
    site.create_service("shop_text", script)
    expected = {
        ('  "größer" $HOST \\ {"a": 1}', "stdout"),
        ("", "stdout"),
        ("a\ufffdb", "stderr"),
        ("0" * 200_000, "stdout"),
    }

    def list_entries() -> list[dict[str, str]]:
        return [entry for entry in site.receiver.entries if entry.get("service") == "shop_text"]

    until(lambda: len(list_entries()) >= len(expected), "the lines arrive")
    assert {(entry.get("message", ""), entry["stream"]) for entry in list_entries()} == expected
    assert {(entry["stack"], entry["node"]) for entry in list_entries()} == {("shop", platform.node())}


def test_no_line_is_lost_in_releases_a_daemon_crash_and_an_outage(site: Site) -> None:
    site.create_service("shop_web", COUNTER)
    until(lambda: site.messages_by_task("shop_web"), "the first lines arrive")
    site.shoal("service", "update", "--detach", "--force", "shop_web")
    until(lambda: len(site.messages_by_task("shop_web")) == 2, "the lines of the release arrive")

    site.shoald.kill()
    site.shoald.start()
    until(lambda: site.shoald.docker_result("service", "ls").returncode == 0, "the manager is back")

    site.receiver.is_available.clear()
    until(lambda: site.receiver.refused_requests >= 2, "a request has failed, and the next one hangs")
    logged = site.count_logged_lines("shop_web")
    site.deploy_collector()
    assert site.count_logged_lines("shop_web") > logged

    site.shoal("service", "rm", "shop_web")
    until(lambda: not site.shoald.docker("ps", "-aq", "--filter", "name=shop_web"), "the containers are removed")
    site.receiver.is_available.set()
    site.expect_every_line("shop_web", tasks=2)


def test_lines_of_a_task_that_is_removed_while_the_collector_is_down_arrive(site: Site) -> None:
    site.shoal("stop", "-p", "logs", "collector")
    site.create_service("shop_job", COUNTER)
    until(lambda: site.count_logged_lines("shop_job"), "the task has logged")
    site.shoal("service", "rm", "shop_job")
    until(lambda: not site.shoald.docker("ps", "-aq", "--filter", "name=shop_job"), "its container is removed")

    site.deploy_collector()
    site.expect_every_line("shop_job", tasks=1)
