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
        self._directory = folder
        (folder / "cli-plugins").symlink_to(PLUGINS)
        no_daemon = {"DOCKER_CONFIG": str(folder), "DOCKER_HOST": f"unix://{folder}/nobody"}
        self._environment = {**os.environ, **no_daemon, "PYTHONPATH": str(REPO)}

    def write(self, name: str, text: str) -> str:
        (self._directory / name).write_text(text)
        return name

    def print_configs(self, *files: str) -> dict[str, str]:
        """Return each command's output by command name."""
        file_flags = [word for file in files for word in ("-c", file)]
        return {
            "docker stack": self._run("docker", "stack", "config", *file_flags),
            "docker compose": self.print_compose_config(*files),
            "shoal stack": self._run(sys.executable, "-m", "shoal", "stack", "config", *file_flags),
        }

    def print_compose_config(self, *files: str) -> str:
        file_flags = [word for file in files for word in ("-f", file)]
        return self._run("docker", "compose", "-p", "shop", *file_flags, "config")

    def translate_stack(self, *files: str) -> Any:
        """Return the specs that a deploy would send to the managers."""
        project = translate_project(
            "shop", normalize_project(load_compose([str(self._directory / file) for file in files], {}))
        )
        assert project.errors == []
        for service in project.services.values():
            for mount in service["TaskTemplate"]["ContainerSpec"].get("Mounts", ()):
                mount.pop("BindOptions", None)  # `docker compose` adds create_host_path to short-form binds
        return project.services, project.networks, project.secrets, project.configs

    def _run(self, *command: str) -> str:
        result = subprocess.run(
            command, cwd=self._directory, env=self._environment, capture_output=True, text=True, timeout=60, check=False
        )
        assert result.returncode == 0, result.stderr
        return result.stdout


@pytest.fixture
def commands(tmp_path: Path) -> ConfigCommands:
    return ConfigCommands(tmp_path)


def check_same_stack(commands: ConfigCommands, *files: str) -> None:
    """Check that all three commands print the same stack, for the given files and for Shoal's output.

    The output of `docker compose` is not fed back, because `docker stack` cannot read it.
    """
    expected, first = commands.translate_stack(*files), commands.print_configs(*files)
    shoal_file = commands.write("ours.yaml", first["shoal stack"])
    for outputs in (first, commands.print_configs(shoal_file)):
        for name, text in outputs.items():
            assert commands.translate_stack(commands.write("printed.yaml", text)) == expected, name


@pytest.mark.parametrize("text", FILES.values(), ids=FILES)
def test_config_output_describes_the_same_stack(commands: ConfigCommands, text: str) -> None:
    check_same_stack(commands, commands.write("compose.yaml", text))


def test_multiple_files_are_merged_identically(commands: ConfigCommands) -> None:
    check_same_stack(commands, commands.write("base.yaml", BASE), commands.write("over.yaml", OVERRIDE))


def test_utf16_file_with_crlf_is_accepted(commands: ConfigCommands, tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text("services:\r\n  web:\r\n    image: busybox\r\n", encoding="utf-16")
    check_same_stack(commands, "compose.yaml")


def test_project_is_interpreted_like_docker_compose(commands: ConfigCommands, tmp_path: Path) -> None:
    commands.write("printed.yaml", commands.print_compose_config(commands.write("compose.yaml", PROJECT)))
    from_source, from_compose = (
        translate_project(
            "shop",
            normalize_project(
                load_compose([str(tmp_path / name)], {"COMPOSE_PROJECT_NAME": "shop"}, compose_mode=True)
            ),
        )
        for name in ("compose.yaml", "printed.yaml")
    )
    assert from_source.errors == []
    assert (from_source.services, from_source.networks) == (from_compose.services, from_compose.networks)
