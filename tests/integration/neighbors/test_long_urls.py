"""Tests that an anonymous visitor's long URLs at the cluster's own ports leave a quiet site alone."""

import sys

import pytest

from tests.integration.neighbors.quiet_site import quiet_site

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.cgroup_v2]

CLUSTER_PORTS = ("2377", "7946")
VISITOR = """
import http.client, ssl, sys
from concurrent.futures import ThreadPoolExecutor

def visit(port):
    connection = http.client.HTTPSConnection(sys.argv[1], int(port), context=ssl._create_unverified_context())
    connection.request("GET", "/v1.44/" + "/" * 60_000)
    return connection.getresponse().status

with ThreadPoolExecutor(8) as pool:
    print(*pool.map(visit, sys.argv[2:] * 40))
"""


def test_long_urls_are_refused_while_the_site_serves() -> None:
    with quiet_site() as site:
        with site.expect_no_disturbance():
            statuses = site.lab.outside(sys.executable, "-c", VISITOR, site.host.ip, *CLUSTER_PORTS)

        assert set(statuses.split()) == {"414"}
        assert "1/1 nodes ready" in site.wait_for_status("Cluster: working")
