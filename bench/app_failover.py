"""Measures a database failover as a site's visitor sees it, with default settings.

The site keeps a pooled connection to PostgreSQL, whose node loses power. The peer is the database itself: the time until it logs
that it accepts connections.
"""

from __future__ import annotations

import re
import statistics
import time
from collections.abc import Iterator
from datetime import datetime

from bench.figure import BenchResult
from tests.harness.lab import lab, service_containers
from tests.harness.pooled_site import TIMEOUT, deploy_site, visit_site

ROUNDS = 3
_READY_LINE = re.compile(r"^(\S+) .*database system is ready to accept connections", re.MULTILINE)


def main() -> Iterator[BenchResult]:
    rounds = [time_power_cut() for _ in range(ROUNDS)]
    yield BenchResult(
        name="power_cut_to_page",
        value=statistics.median(page for _, page in rounds),
        unit="s",
        peer="database ready",
        peer_value=statistics.median(ready for ready, _ in rounds),
    )
    yield BenchResult(name="database_ready_to_page_worst", value=max(page - ready for ready, page in rounds), unit="s")


def time_power_cut() -> tuple[float, float]:
    """Return the seconds from the power cut until the database is ready, and until the page loads."""
    with lab(managers=1, workers=2, new=True) as testbed:
        primary, replica = deploy_site(testbed, "postgres")
        cut_at = time.time()
        primary.kill()
        testbed.cluster.until(lambda: visit_site(testbed), "the page loads again", timeout=TIMEOUT)
        loaded_at = time.time()

        [container] = service_containers(replica, "site_db")
        [ready_at] = _READY_LINE.findall(replica.docker("logs", "--timestamps", container))
    return datetime.fromisoformat(ready_at).timestamp() - cut_at, loaded_at - cut_at
