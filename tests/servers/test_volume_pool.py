"""Tests a replicated volume with default settings on servers whose root file system is ext4."""

import shutil
import tempfile

import pytest

from tests.harness.filesystems import require_filesystem
from tests.harness.images import BUSYBOX
from tests.harness.lab import call_host_api, service_containers
from tests.harness.servers import bare_servers
from tests.harness.wait import until

pytestmark = pytest.mark.slow
DOCKERFILE = """\
FROM scratch
COPY busybox /bin/
RUN ["/bin/busybox", "--install", "-s", "/bin"]
STOPSIGNAL SIGKILL
CMD ["httpd", "-f"]
"""
COMPOSE_FILE = """\
name: shop
services:
  db: {build: ., restart: always, volumes: ["data:/data"]}
volumes:
  data: {x-shoal: {copies: 2}}
"""
CHANGE_DATA = "dd if=/dev/urandom of=/data/file bs=8k seek=1000 count=3 conv=notrunc"


def filesystem_of_volumes(host):
    return host.run("stat", "--file-system", "--format=%T", "/var/lib/shoal/volumes").strip()


def count_replicas(host):
    [volume] = call_host_api(host, "/shoal/v1/cluster/volumes")
    return sum(bool(replica["Taken"]) for replica in volume["Copies"])


def test_new_servers_get_a_pool_and_lose_no_write_in_a_slow_reboot():
    require_filesystem("xfs")
    with tempfile.TemporaryDirectory(dir="/var/tmp") as disks, bare_servers(3, disk=16 << 30, disks=disks) as servers:
        laptop = servers.laptop
        laptop.shoal("cluster", "create", *map(servers.address, servers.hosts))
        assert [*map(filesystem_of_volumes, servers.hosts)] == ["xfs"] * 3

        shutil.copy(BUSYBOX, laptop.directory)
        (laptop.directory / ".dockerignore").write_text("*\n!busybox\n")
        (laptop.directory / "Dockerfile").write_text(DOCKERFILE)
        (laptop.directory / "compose.yaml").write_text(COMPOSE_FILE)
        laptop.shoal("up", "--wait")
        laptop.shoal("exec", "db", "dd", "if=/dev/urandom", "of=/data/file", "bs=1M", "count=40")
        primary = next(host for host in servers.hosts if service_containers(host, "shop_db"))
        until(lambda: count_replicas(primary) == 2, "both replicas exist", timeout=120, every=1)

        laptop.shoal("exec", "db", *CHANGE_DATA.split())
        checksum = laptop.shoal("exec", "db", "md5sum", "/data/file")
        (primary.root / "run/shutting-down").touch()
        primary.run("/usr/local/sbin/systemctl", "stop", "shoald")
        assert "waiting for tasks and volumes to move" in primary.run("cat", "/var/log/shoald.log")
        primary.kill()

        others = [host for host in servers.hosts if host is not primary]
        until(lambda: any(service_containers(host, "shop_db") for host in others), "db has moved", timeout=300, every=1)
        servers.boot(primary)
        until(primary.answers, "the former primary has started", timeout=120)
        assert filesystem_of_volumes(primary) == "xfs"
        until(
            lambda: checksum in laptop.try_shoal("exec", "db", "md5sum", "/data/file").stdout,
            "the data is intact",
            every=1,
        )
