"""Tests that an older client replaces a server's newer build only on request."""

import pytest

from common.version import VERSION
from tests.harness.machine import run
from tests.harness.servers import bare_servers
from tests.harness.upgrades import run_upgrade, write_newer_client

pytestmark = pytest.mark.slow
RELEASE = VERSION.partition(".dev")[0]
EARLIER = f"{RELEASE}.dev20260101000000"
LATER = f"{RELEASE}.dev20260102000000"


def test_older_client_needs_the_flag() -> None:
    with bare_servers(1) as servers:
        [host] = servers.hosts
        newer = write_newer_client(servers.laptop, version=LATER)
        older = write_newer_client(servers.laptop, version=EARLIER)
        run(*newer, "cluster", "create", "--yes", servers.address(host), timeout=1200)

        code, output = run_upgrade(older)
        assert code != 0
        assert f"runs Shoal {LATER}, which is newer than this client" in output
        assert LATER in host.docker("node", "ls")

        code, _ = run_upgrade(older, "--allow-downgrade")
        assert code == 0
        assert EARLIER in host.docker("node", "ls")
