"""Follows the guide to image updates, with Debian's docker-registry in place of Docker Hub."""

import json
from types import SimpleNamespace
from typing import Any

import pytest

from tests.harness.lab import lab
from tests.harness.manual import Reader
from tests.harness.registry import docker_registry

pytestmark = pytest.mark.long

PORT = 5055
IMAGES = {name: f"127.0.0.1:{PORT}/{name}" for name in ("postgres:17", "python:3.13-slim")}
DATABASE, BASE = IMAGES.values()
PROJECT = {
    "name": "shop",
    "services": {
        "db": {"image": DATABASE, "volumes": ["data:/data"], "restart": "always"},
        "web": {"build": {"dockerfile_inline": f"FROM {BASE}\nRUN touch /app"}, "restart": "always"},
    },
    "volumes": {"data": {}},
}


def test_image_updates_guide_upgrades_an_image_and_a_base() -> None:
    with lab(managers=1, workers=0) as machine:
        host = machine.managers[0]
        assert host.init is not None
        enter = ("nsenter", f"--net=/proc/{host.init.pid}/ns/net", "--")  # the host cannot see the registry's files
        namespace: Any = SimpleNamespace(inside=lambda *command: [*enter, *command])

        def publish(image: str, release: str, command: str = "exec sleep infinity") -> None:
            dockerfile = f"FROM busybox\nENV RELEASE={release}\nSTOPSIGNAL KILL\nCMD {command}"
            host.docker("build", "-q", "-t", image, "-", stdin=dockerfile)
            host.docker("push", image)
            host.docker("rmi", image)

        def read_release(service: str) -> str:
            return reader.run(f"shoal exec {service} sh -c 'echo $RELEASE'").splitlines()[-1]

        with docker_registry(namespace, PORT):
            with Reader(machine, "docs/guides/image-updates.md", addresses=IMAGES) as reader:
                publish(DATABASE, "1")
                publish(BASE, "1")
                reader.write_file("compose.yaml", json.dumps(PROJECT))
                reader.run("shoal up --wait && shoal service scale web=2")
                publish(DATABASE, "2")
                publish(BASE, "2")

                reader.run_through("shoal image check")
                assert "working" in reader.run("shoal status")
                assert (read_release("db"), read_release("web")) == ("1", "1")
                reader.run_through("shoal service upgrade")
                assert (read_release("db"), read_release("web")) == ("2", "2")
                assert "2/2" in reader.run("shoal service ls --filter name=shop_web")
                assert "upgrade" not in reader.run("shoal status")

                publish(DATABASE, "3", "exit 1")
                reader.run("shoal image check; if shoal service upgrade shop_db; then exit 1; fi")
                assert "shoal service upgrade shop_db" in reader.run("shoal status --no-trunc || true")
            assert "shoal service upgrade" not in reader.run("shoal status --no-trunc || true")
