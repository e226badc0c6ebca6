"""Measures a site's downtime while `shoal up --import` takes it over from Docker Compose, with 5 GB of data and with 500 MB.

The data is pgbench's tables. Each visit updates a random page, so the final pass has to read every table file, which is the worst
case. The downtime is the longest time between two acknowledged visits. Docker's data is on ext4, and Shoal's is in the volume pool.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from tempfile import TemporaryDirectory

from bench.figure import BenchResult
from tests.harness.compose_site import ComposeSite, describe_project, postgres_program
from tests.harness.servers import bare_servers

DISK_SIZE = 20 << 30  # bytes
SMALL_SIZE = 500 * 10**6
LARGE_SIZE = 5 * 10**9
_FILL_FACTOR = 10  # percent; emptier pages are faster to generate
_BYTES_PER_SCALE = 136_500_000  # of pgbench_accounts
_TIMEOUT = 1800  # seconds
_PAGE_SIZE = 8192
_UPDATE_RULE = """
create rule scatter as on insert to visits do also update pgbench_accounts set abalance = abalance + 1
where ctid = (select format('(%s,1)', (random() * {pages})::int)::tid)
"""


def main() -> Iterator[BenchResult]:
    small = measure_downtime(SMALL_SIZE)
    large = measure_downtime(LARGE_SIZE)
    yield BenchResult(name="import_downtime_5gb", value=large, unit="s", peer="500 MB", peer_value=small)


def measure_downtime(size: int) -> float:
    with TemporaryDirectory(dir="/var/tmp") as disks, bare_servers(1, disk=DISK_SIZE, disks=disks) as servers:
        site = ComposeSite(servers, servers.hosts[0])
        site.install_docker()
        site.start(describe_project())
        fill_database(site, size)
        servers.laptop.shoal("cluster", "create", servers.address(site.host))

        with site.visitors():
            servers.laptop.shoal("up", "--import", "--wait", timeout=_TIMEOUT)
        return max(later - earlier for earlier, later in pairwise(sorted(site.acknowledged.values())))


def fill_database(site: ComposeSite, size: int) -> None:
    """Add `size` bytes of tables, of which each visit updates a random page."""
    options = f"-h 127.0.0.1 -U postgres -i -I dtg -F {_FILL_FACTOR} -s {round(size / _BYTES_PER_SCALE)}"
    site.shell(f"docker compose exec -T db {postgres_program('pgbench')} {options} postgres", timeout=_TIMEOUT)
    site.query(_UPDATE_RULE.format(pages=size // _PAGE_SIZE))
    site.query("checkpoint")
