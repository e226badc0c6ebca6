"""Checks that the `config` output of `docker stack`, `docker compose` and `shoal stack` describes the same stack."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from common.compose.project import translate_project
from common.composefile.load import load_compose
from common.composefile.normalize import normalize_project
from tests.harness.daemon import REPO
from tests.harness.plugins import PLUGINS, requires_plugin

pytestmark = requires_plugin("compose")
FILES = {
    "ambiguous YAML scalars": """
services:
  web:
    image: busybox
    ports:
      - 22:22
    environment:
      DEBUG: on
      START: 12:30
      NO: x
""",
    "typed values from variables": """
services:
  web:
    image: busybox
    tty: ${T:-true}
    healthcheck:
      test: [CMD, 'true']
      disable: ${D:-false}
    volumes: [data:/data]
volumes:
  data:
    external: ${E:-false}
""",
    "host network": """
services:
  web:
    image: busybox
    networks: [outside]
networks:
  outside:
    external: true
    name: host
""",
    "keys that Swarm does not support": """
services:
  web:
    image: busybox
    privileged: true
    devices: ['/dev/ttyUSB0:/dev/ttyUSB0']
    security_opt: ['no-new-privileges:true']
    shm_size: 64m
    networks:
      n:
        ipv4_address: 10.99.0.9
networks:
  n:
""",
    "restart policy": """
services:
  web:
    image: busybox
    restart: on-failure:3
""",
    "placement preference": """
services:
  web:
    image: busybox
    deploy:
      placement:
        preferences:
          - spread: node.id
""",
    "tmpfs with options": """
services:
  web:
    image: busybox
    tmpfs: '/cache:size=64m,mode=1777'
""",
    "tabs": "services:\t\n  web:\n    image: busybox\t# the shop\n",
}
PROJECT = """
services:
  web:
    image: busybox
    entrypoint: ''
    command: sh -c "echo \\$$HOME \\a" 2>x && ls
    links: ['db:base']
    ports: ['80:80', '80:80/tcp', '0:81', '90-91:90-91']
    volumes: ['data:/d', 'data:/d', './here:/h:ro', /v]
    extra_hosts: ['a=1.1.1.1,2.2.2.2']
    environment: {NAME: '${COMPOSE_PROJECT_NAME}', PRICE: 5$ each}
    mem_limit: 512Mi
    deploy: {restart_policy: {condition: unless-stopped}}
  db:
    image: busybox
    restart: 'no'
    devices: ['/dev/a:/dev/c', '/dev/b:/dev/c:r']
    configs: [one, {source: two, target: /one}]
    tmpfs: [/t, /t]
configs:
  one: {content: a}
  two: {content: b}
volumes:
  data: {driver: local, driver_opts: {type: none, o: bind, device: ./data}}
"""
BASE = """
services:
  web:
    image: busybox
    environment: [A=1, B=2]
    networks: [front]
    volumes: ['/srv/dev:/data']
    deploy:
      labels: [a=1, b=2]
networks:
  front:
  back:
"""
OVERRIDE = """
services:
  web:
    environment: {A: 3}
    networks:
      back: {aliases: [x]}
    volumes: ['/srv/prod:/data']
    deploy:
      labels: {a: 9}
"""


class ConfigCommands:
    """Runs the three `config` commands in a directory, without a daemon."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        (folder / "cli-plugins").symlink_to(PLUGINS)
        nobody = {"DOCKER_CONFIG": str(folder), "DOCKER_HOST": f"unix://{folder}/nobody"}
        self._environment = {**os.environ, **nobody, "PYTHONPATH": str(REPO)}

    def write(self, name: str, text: str) -> str:
        (self._folder / name).write_text(text)
        return name

    def printed(self, *files: str) -> dict[str, str]:
        """Return each command's output by command name."""
        by_c = [word for file in files for word in ("-c", file)]
        return {
            "docker stack": self._run("docker", "stack", "config", *by_c),
            "docker compose": self.printed_project(*files),
            "shoal stack": self._run(sys.executable, "-m", "shoal", "stack", "config", *by_c),
        }

    def printed_project(self, *files: str) -> str:
        by_f = [word for file in files for word in ("-f", file)]
        return self._run("docker", "compose", "-p", "shop", *by_f, "config")

    def stack(self, *files: str) -> Any:
        """Return the specs that a deploy would send to the managers."""
        found = translate_project(
            "shop", normalize_project(load_compose([str(self._folder / file) for file in files], {}))
        )
        assert found.errors == []
        for service in found.services.values():
            for mount in service["TaskTemplate"]["ContainerSpec"].get("Mounts", ()):
                mount.pop("BindOptions", None)  # `docker compose` adds create_host_path to short-form binds
        return found.services, found.networks, found.secrets, found.configs

    def _run(self, *command: str) -> str:
        done = subprocess.run(
            command, cwd=self._folder, env=self._environment, capture_output=True, text=True, timeout=60, check=False
        )
        assert done.returncode == 0, done.stderr
        return done.stdout


@pytest.fixture
def printers(tmp_path: Path) -> ConfigCommands:
    return ConfigCommands(tmp_path)


def check_same_stack(printers: ConfigCommands, *files: str) -> None:
    """Check that all three commands print the same stack, for the given files and for Shoal's output.

    The output of `docker compose` is not fed back, because `docker stack` cannot read it.
    """
    wanted, first = printers.stack(*files), printers.printed(*files)
    ours = printers.write("ours.yaml", first["shoal stack"])
    for printed in (first, printers.printed(ours)):
        for name, text in printed.items():
            assert printers.stack(printers.write("printed.yaml", text)) == wanted, name


@pytest.mark.parametrize("text", FILES.values(), ids=FILES)
def test_config_output_describes_the_same_stack(printers: ConfigCommands, text: str) -> None:
    check_same_stack(printers, printers.write("compose.yaml", text))


def test_multiple_files_are_merged_identically(printers: ConfigCommands) -> None:
    check_same_stack(printers, printers.write("base.yaml", BASE), printers.write("over.yaml", OVERRIDE))


def test_utf16_file_with_crlf_is_accepted(printers: ConfigCommands, tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text("services:\r\n  web:\r\n    image: busybox\r\n", encoding="utf-16")
    check_same_stack(printers, "compose.yaml")


def test_project_is_interpreted_like_docker_compose(printers: ConfigCommands, tmp_path: Path) -> None:
    printers.write("printed.yaml", printers.printed_project(printers.write("compose.yaml", PROJECT)))
    ours, theirs = (
        translate_project(
            "shop",
            normalize_project(
                load_compose([str(tmp_path / name)], {"COMPOSE_PROJECT_NAME": "shop"}, compose_mode=True)
            ),
        )
        for name in ("compose.yaml", "printed.yaml")
    )
    assert ours.errors == []
    assert (ours.services, ours.networks) == (theirs.services, theirs.networks)
