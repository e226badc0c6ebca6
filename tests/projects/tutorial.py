"""Provides what the tests that deploy the tutorial's gallery share."""

from collections.abc import Iterator
from contextlib import contextmanager

from examples.lab.layout import OUTSIDE
from tests.harness.manual import Reader
from tests.harness.pebble import Pebble, pebble
from tests.harness.servers import Servers
from tests.harness.wait import until
from tests.projects.gallery import RECOVERY_TIMEOUT

DOMAIN = "gallery.example.com"


@contextmanager
def certificate_authority(servers: Servers) -> Iterator[Pebble]:
    """Run Pebble on the lab's bridge, with a DNS server that resolves the domain to the first three hosts."""
    bridge = ("nsenter", f"--net=/proc/{servers.lab.rack.require_init().pid}/ns/net", "--")
    with pebble(servers.laptop.directory, prefix=bridge, address=OUTSIDE, dns=53) as ca:
        ca.configure_dns("add-a", host=f"{DOMAIN}.", addresses=[host.ip for host in servers.hosts[:3]])
        for host in servers.hosts:
            (host.root / "etc/resolv.conf").write_text(f"nameserver {OUTSIDE}\n")
        yield ca


def wait_until_protected(reader: Reader) -> None:
    def is_protected() -> bool:
        status = reader.run("shoal status || echo incomplete")
        volumes = [line for line in status.splitlines() if "2/2" in line]
        backed_up = [line for line in volumes if line.endswith("ago")]
        return len(volumes) == 3 and len(backed_up) == 2 and "incomplete" not in status

    until(is_protected, "the volumes have their copies and backups", timeout=RECOVERY_TIMEOUT, every=10)


def wait_for_cluster_backup(reader: Reader, after: str = "") -> str:
    """Return the snapshot ID of the last scheduled cluster backup, once it differs from `after`."""

    def find_snapshot() -> str:
        snapshot = reader.run("shoal cluster backup-schedule show --format '{{.Snapshot}}'").strip()
        return "" if snapshot == after else snapshot

    return until(find_snapshot, "the cluster is backed up", timeout=RECOVERY_TIMEOUT, every=5)
