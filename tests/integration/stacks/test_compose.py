"""Tests `docker compose` with its defaults, including BuildKit, against one daemon."""

import json
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from tests.harness.daemon import Daemon
from tests.harness.plugins import DockerCli, requires_plugin
from tests.harness.wait import until

pytestmark = [requires_plugin("compose"), requires_plugin("buildx")]


class Project(DockerCli):
    """Runs `docker compose` in a project directory."""

    def __init__(self, shoald: Daemon, folder: Path) -> None:
        super().__init__(shoald, folder)
        self.directory = folder / "project"

    def write(self, files: dict[str, str]) -> None:
        for name, content in files.items():
            path = self.directory / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(content)

    def compose(self, *arguments: str) -> str:
        """Run a compose command that must succeed and return its stdout."""
        result = self.run("compose", *arguments, cwd=self.directory)
        assert result.returncode == 0, result.stderr
        return result.stdout


@pytest.fixture
def project(shoald: Daemon, tmp_path: Path) -> Iterator[Project]:
    """Yield a project and take it down afterward."""
    compose_project = Project(shoald, tmp_path)
    yield compose_project
    compose_project.compose("--profile", "*", "down", "-v", "-t", "0")


def test_up_builds_and_rebuilds_image(project: Project) -> None:
    project.write(
        {
            "compose.yaml": "services: {web: {build: ., command: sleep 100, init: true}}",
            "Dockerfile": "FROM busybox\nCOPY file /\n",
            "file": "first",
        }
    )
    project.compose("build")
    project.compose("up", "-d")
    assert project.compose("exec", "-T", "web", "cat", "/file") == "first"
    project.write({"file": "second"})
    project.compose("up", "-d", "--build")
    assert project.compose("exec", "-T", "web", "cat", "/file") == "second"


def test_compose_build_options(project: Project) -> None:
    key = Ed25519PrivateKey.generate().private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())
    project.write(
        {
            "compose.yaml": f"""
services:
  app:
    build:
      context: .
      dockerfile_inline: |
        FROM busybox AS wanted
        ARG WHO
        COPY --from=more far near /
        RUN --mount=type=secret,id=token --mount=type=ssh,required \\
          test -S "$$SSH_AUTH_SOCK" && echo "$$WHO $$(cat /run/secrets/token) $$(grep -c other /etc/hosts)" > /made
        FROM busybox
      target: wanted
      args: {{WHO: me}}
      labels: {{of: compose}}
      additional_contexts: {{more: ./more}}
      extra_hosts: ["other:10.0.0.1"]
      secrets: [token]
      ssh: ["default={project.directory}/key"]
      tags: ["second:1"]
secrets: {{token: {{file: ./token}}}}
""",
            "more/far": "far",
            "more/near": "near",
            "token": "geheim",
            "key": key.decode(),
        }
    )
    project.compose("build")
    assert project.output("second:1", "cat", "/made", "/far", "/near") == "me geheim 1\nfarnear"
    labels = json.loads(project.shoald.docker("image", "inspect", "second:1"))[0]["Config"]["Labels"]
    assert labels["of"] == "compose"


def test_multi_service_project_lifecycle(project: Project) -> None:
    """Covers secrets, configs, volumes, profiles, dependencies and links, then run, scale and down."""
    project.write(
        {
            "compose.yaml": """
services:
  db:
    image: busybox
    command: sh -c "touch /ready; exec sleep 100"
    init: true
    healthcheck: {test: test -e /ready, interval: 100ms}
    volumes: [data:/data]
  web:
    image: busybox
    command: sleep 100
    init: true
    depends_on: {db: {condition: service_healthy}}
    links: ["db:database"]
    environment: {FROM: "${VALUE}"}
    secrets: [file, {source: variable, target: /var/named, mode: 0400}]
    configs: [{source: inline, target: /etc/inline}]
  tool: {image: busybox, profiles: [tools], command: echo tool}
volumes: {data: {}}
secrets: {file: {file: ./secret}, variable: {environment: VALUE}}
configs: {inline: {content: "value ${VALUE}"}}
""",
            ".env": "VALUE=hidden",
            "secret": "filed",
        }
    )
    project.compose("up", "-d")
    assert project.compose("ps", "--services").split() == ["db", "web"]
    output = project.compose(
        "exec", "-T", "web", "sh", "-c", "cat /run/secrets/file /var/named /etc/inline; echo $FROM"
    )
    assert output == "filedhiddenvalue hiddenhidden\n"
    assert project.compose("run", "--rm", "-T", "tool") == "tool\n"
    assert "Name:\tdatabase" in project.compose("run", "--rm", "-T", "web", "nslookup", "database")
    project.compose("up", "-d", "--scale", "web=3")
    assert len(project.compose("ps", "-q", "web").split()) == 3
    project.compose("down", "-v", "-t", "0")
    name = project.directory.name
    assert name not in project.shoald.docker("volume", "ls") + project.shoald.docker("network", "ls")


def test_watch_syncs_saved_file(project: Project) -> None:
    """The file is saved as editors do it, by renaming a new file over the old one."""
    project.write(
        {
            "compose.yaml": """
services:
  a:
    build: .
    command: sleep 100
    init: true
    develop: {watch: [{action: sync, path: ./src, target: /src}]}
""",
            "Dockerfile": "FROM busybox\nCOPY src /src\n",
            "src/f": "v1",
        }
    )
    project.compose("up", "-d", "--build")
    log = project.directory / "log"
    with log.open("wb") as file:
        watcher = project.start(
            "compose", "--project-directory", str(project.directory), "watch", "--no-up", output=file
        )
    try:
        until(lambda: "enabled" in log.read_text(), "compose watch has started")
        project.write({"new": "v2"})
        (project.directory / "new").rename(project.directory / "src" / "f")
        until(lambda: project.compose("exec", "-T", "a", "cat", "/src/f") == "v2", "the file is synced", every=0.2)
    finally:
        watcher.send_signal(signal.SIGINT)
        watcher.wait(20)


def test_bake_builds_dependent_targets(project: Project) -> None:
    project.write(
        {
            "docker-bake.hcl": """
group "default" { targets = ["two"] }
target "one" {
  tags = ["baked:one"]
  args = { N = "1" }
}
target "two" {
  dockerfile-inline = "FROM first\\nRUN echo 2 >> /n\\n"
  contexts = { first = "target:one" }
  tags = ["baked:two"]
}
""",
            "Dockerfile": "FROM busybox\nARG N\nRUN echo $N > /n\n",
            "compose.yaml": "services: {}",
        }
    )
    result = project.run("buildx", "bake", "-f", "docker-bake.hcl", cwd=project.directory)
    assert result.returncode == 0, result.stderr
    assert project.output("baked:two", "cat", "/n") == "1\n2\n"
