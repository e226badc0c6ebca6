"""Tests that a neighbor which takes all memory or processes leaves a quiet site alone, and that `status` names it."""

from collections.abc import Iterator

import pytest

from tests.harness.compose_site import postgres_program
from tests.harness.lab import call_host_api, service_containers
from tests.harness.wait import until
from tests.integration.neighbors.quiet_site import QuietSite, quiet_site

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.cgroup_v2]

MEMORY = 768 << 20
PROCESSES = 500
# dd keeps its buffer while the pipe is full.
HOLD_MEMORY = "dd if=/dev/zero bs={size} count=1 2>/dev/null | sleep 1d"
# The database's backend uses about 100 MB, so that each of the neighbor's workers is smaller.
LARGE_QUERY = "select pg_sleep(86400), length(text) from (select repeat('x', n) text from generate_series(1e8::int, 1e8::int) n offset 0) t"


@pytest.fixture(scope="module")
def site() -> Iterator[QuietSite]:
    with quiet_site(memory=MEMORY, processes=PROCESSES) as running:
        yield running


@pytest.fixture(autouse=True)
def remove_neighbor(site: QuietSite) -> Iterator[None]:
    yield
    site.host.shoal("down", "-p", "noisy")


def deploy_neighbor(site: QuietSite, script: str) -> None:
    """Deploy the service noisy_web, and then start its script."""
    command = ["sh", "-c", f"until [ -e /go ]; do sleep 0.2; done; {script}"]
    site.deploy("noisy", {"web": {"command": command, "stop_signal": "SIGKILL"}})
    site.host.docker("exec", *service_containers(site.host, "noisy_web"), "touch", "/go")


def test_growing_workers_are_killed_instead_of_a_larger_database(site: QuietSite) -> None:
    [database] = service_containers(site.host, "shop_db")
    site.host.docker(
        "exec", "-d", database, postgres_program("psql"), "-h", "127.0.0.1", "-U", "postgres", "-c", LARGE_QUERY
    )

    def read_database_memory() -> int:
        stats = call_host_api(site.host, f"/containers/{database}/stats", stream="0")["memory_stats"]["stats"]
        return int(stats.get("anon") or stats["rss"])

    until(lambda: read_database_memory() > 90 << 20, "the query has its memory")

    with site.expect_no_disturbance():
        deploy_neighbor(site, f"for n in $(seq 20); do {HOLD_MEMORY.format(size='40M')} & sleep 0.3; done; wait")
        status = site.wait_for_status("killed for memory", "its largest consumer was service noisy_web")

    assert "shop_db had" not in status
    assert "killed for memory" in site.host.shoal("service", "ps", "--no-trunc", "noisy_web")


def test_process_leak_stops_at_the_default_limit(site: QuietSite) -> None:
    with site.expect_no_disturbance():
        # A subshell exits if it cannot fork, so it is the leak that ends, and not the task.
        deploy_neighbor(site, "(while :; do sleep 1d & done); exec sleep 1d")
        status = site.wait_for_status("service noisy_web could not start a process", f"its limit of {PROCESSES // 5}")

    assert "service shop_web could not" not in status
