"""Replaces every server of a cluster with `cluster add` and `cluster remove`."""

import shutil

import pytest

from tests.harness.images import BUSYBOX
from tests.harness.servers import bare_servers
from tests.harness.wait import until

pytestmark = pytest.mark.slow
DOCKERFILE = 'FROM scratch\nCOPY busybox /bin/\nRUN ["busybox", "--install", "-s", "/bin"]\n'
COMPOSE_FILE = """\
name: shop
services:
  db:
    build: .
    command: sleep 1d
    stop_signal: SIGKILL
    restart: always
    volumes: ["data:/data"]
volumes:
  data: {x-shoal: {copies: 1}}
"""


def test_data_backups_and_images_outlive_all_original_servers() -> None:
    with bare_servers(4) as servers:
        laptop = servers.laptop
        old_hosts = servers.hosts[:2]
        new_hosts = servers.hosts[2:]
        laptop.shoal("cluster", "create", *map(servers.address, old_hosts))
        laptop.shoal("swarm", "update", "--dispatcher-heartbeat", "20s")  # for a busy machine

        project = laptop.directory / "shop"
        project.mkdir()
        shutil.copy(BUSYBOX, project)
        (project / "Dockerfile").write_text(DOCKERFILE)
        (project / "compose.yaml").write_text(COMPOSE_FILE)
        laptop.shoal("up", "--wait", "--file", "shop/compose.yaml")

        def wait_for_note(text: str) -> None:
            until(
                lambda: laptop.try_shoal("exec", "shop_db", "cat", "/data/note").stdout == text,
                f"the note is {text!r}",
                every=2,
            )

        laptop.shoal("exec", "shop_db", "sh", "-c", "printf saved >/data/note")
        laptop.shoal("volume", "target", "add", "spare", "nodes:" + ",".join(host.name for host in old_hosts))
        laptop.shoal("volume", "backup", "shop_data", "--to", "spare")

        for old, new in zip(old_hosts, new_hosts, strict=True):
            laptop.shoal("cluster", "add", servers.address(new))
            laptop.shoal("exec", "shop_db", "sh", "-c", f"printf {old.name} >/data/note")
            laptop.shoal("cluster", "remove", servers.address(old))
            old.kill()
            wait_for_note(old.name)

        laptop.shoal("pull", "localhost:5000/shop-db")
        laptop.shoal("volume", "restore", "shop_data", "--from", "spare", "--in-place")
        wait_for_note("saved")
