"""Runs the shell blocks of each manual page verbatim and in order, on hosts with default settings.

The word after a block's language selects the host: ```sh worker1. The images that the pages use are built from busybox, and TOKEN
is the join token. SKIPPED_COMMANDS lists the commands that cannot run here.
"""

import re
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from examples.lab.host import REPO, Host
from tests.harness.images import archive, busybox_layer, layer
from tests.harness.lab import ClusterLab, call_host_api, lab
from tests.harness.wait import until

CODE_BLOCK = re.compile(r"^```(\w+)(?: (\w+))?\n(.*?)^```$", re.MULTILINE | re.DOTALL)
SKIPPED_COMMANDS = (
    "apt ",  # changes the machine
    "pipx",  # needs a package index; tests/distributions installs the wheel
    "make demo",  # test_demo.py runs it
    "make test",  # would run this test recursively
    "rm -r /var/lib/shoal",  # the host's disk is mounted there
)
PLUGINS = REPO / ".venv" / "docker" / "cli-plugins"
HTTPD_CONFIG = {"Cmd": ["httpd", "-f", "-p", "80", "-h", "/www"]}
SLEEP_CONFIG = {"Cmd": ["sleep", "infinity"]}
STACK = """
services:
  web:
    image: nginx
    networks: [back]
    secrets: [password]
    configs: [site]
    deploy: {placement: {constraints: [node.role==manager]}}
networks: {back: {external: true}}
secrets: {password: {external: true}}
configs: {site: {external: true}}
"""


class ManualPage:
    """Turns the blocks of a page into scripts. Exports from earlier blocks apply to later ones."""

    def __init__(self, page: str, folder: Path) -> None:
        found = CODE_BLOCK.findall((REPO / page).read_text())
        self.blocks = [
            (*block[:2], _runnable_text(*block[::2])) for block in found if block[0] in ("sh", "console", "yaml")
        ]
        self._exports = f"export HOME={folder} PATH={REPO}/.venv/bin:$PATH\nmkdir -p $HOME/.docker && cd $HOME\n"
        self._exports += f"[ -e $HOME/.docker/cli-plugins ] || ln -s {PLUGINS} $HOME/.docker/cli-plugins\n"
        # exit code 2 means that changes are pending
        self._exports += 'shoal() { command shoal "$@" || [ "$1 $?" = "plan 2" ]; }\n'

    def script(self, text: str) -> list[str]:
        before, self._exports = self._exports, self._exports + "".join(re.findall(r"^export .*\n", text, re.MULTILINE))
        return ["bash", "-euo", "pipefail", "-c", before + text]


def _runnable_text(language: str, text: str) -> str:
    """Return the block's text without prompts and skipped commands."""
    lines = [line.removeprefix("# ") if language == "console" else line for line in text.splitlines(keepends=True)]
    return "".join(line for line in lines if not line.startswith(SKIPPED_COMMANDS))


@pytest.fixture(scope="module")
def shared_lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterLab]:
    folder = tmp_path_factory.mktemp("images")
    with lab(managers=1, workers=3, form=False) as made:
        page = layer({"www": None, "www/index.html": b"<h1>it works</h1>\n"})
        for name, config, layers in (
            ("nginx", HTTPD_CONFIG, [busybox_layer(), page]),
            ("redis", SLEEP_CONFIG, [busybox_layer()]),
        ):
            (folder / name).write_bytes(archive(layers, [f"{name}:latest"], config))
            made.load(folder / name)
        yield made


@pytest.fixture
def hosts(shared_lab: ClusterLab) -> Iterator[ClusterLab]:
    """Remove all services and containers after each test, because the pages use the same names and ports."""
    yield shared_lab
    for host in shared_lab.hosts:
        if call_host_api(host, "/info")["Swarm"]["ControlAvailable"]:
            for service in call_host_api(host, "/services"):
                call_host_api(host, f"/services/{service['ID']}", method="DELETE")
    for host in shared_lab.hosts:
        shared_lab.cluster.until(partial(_remove_containers, host), f"{host.name} has no containers")


def _remove_containers(host: Host) -> bool:
    """Force-remove the host's containers, and return True if it had none."""
    found = call_host_api(host, "/containers/json", all="1")
    for container in found:
        call_host_api(host, f"/containers/{container['Id']}", method="DELETE", force="1")
    return not found


def test_readme_commands_run(hosts: ClusterLab) -> None:
    reader, said = ManualPage("README.md", Path("/tmp/reader")), ""
    commands = [text for language, _, text in reader.blocks if language != "yaml"]
    for text in commands:
        said += hosts.managers[0].run(*reader.script(text))
    assert "Shoal runs" in said or "no systemd" in said
    assert "\nhello\n" in said


def test_install_page_commands_run(hosts: ClusterLab) -> None:
    """Installation creates the group and removal deletes it. The systemd steps are not covered, because they need an init system."""
    reader, host = ManualPage("docs/install.md", Path("/tmp/reader")), hosts.workers[2]
    install, remove = (text for _, _, text in reader.blocks)
    assert "Server Version" in host.run(*reader.script(install))
    assert "shoal:" in host.run("cat", "/etc/group")
    host.docker("run", "-d", "redis")
    host.run(*reader.script(remove))
    assert "shoal:" not in host.run("cat", "/etc/group")
    assert host.docker("ps", "-aq") == ""


def test_first_steps_page_commands_run(hosts: ClusterLab) -> None:
    reader, token = ManualPage("docs/first-steps.md", Path("/tmp/reader")), ""
    for language, where, text in reader.blocks:
        host = hosts.host(where) if where else hosts.managers[0]
        if language == "yaml":
            host.run("tee", "/tmp/reader/compose.yaml", stdin=text)
            continue
        host.run("env", f"TOKEN={token}", *reader.script(text))
        if "swarm init" in text:
            token = host.docker("swarm", "join-token", "-q", "worker").strip()
    assert hosts.managers[0].docker("node", "ls", "-q").count("\n") == 3
    assert hosts.managers[0].docker("service", "ls", "-q") == ""


def test_every_metric_is_documented(hosts: ClusterLab) -> None:
    """The page abbreviates metrics that share a prefix: `shoal_raft_term`, `_leads`."""
    page = (REPO / "docs" / "monitoring.md").read_text()
    # Some metrics exist only while there is a service with a running container.
    options = ("--detach", "--no-resolve-image", "--name", "measured", "--constraint", "node.role==manager")
    hosts.managers[0].docker("service", "create", *options, "redis")
    hosts.cluster.until_running("measured", 1)
    told = hosts.managers[0].run("curl", "-s", "--unix-socket", "/run/shoal/shoal.sock", "http://localhost/metrics")
    names = re.findall(r"^# TYPE (\w+)", told, re.MULTILINE)
    ends = tuple(re.findall(r"`(_\w+)[`{]", page))
    assert len(names) > 40
    assert [name for name in names if f"`{name}" not in page and not name.endswith(ends)] == []


def test_docker_migration_page_commands_run(hosts: ClusterLab, tmp_path: Path) -> None:
    """Another host's daemon stands in for Docker Engine, on Docker's default socket."""
    old, new = hosts.workers[2], hosts.managers[0]
    old.docker("run", "--rm", "-v", "data:/data", "busybox", "sh", "-c", "echo kept > /data/file")
    old.docker("config", "create", "site", "-", stdin="a: 1\n")
    old.docker("secret", "create", "password", "-", stdin="open sesame")
    old.docker("service", "create", "--name", "api", "--secret", "password", "redis")
    reader = ManualPage("docs/from-docker.md", tmp_path)
    for _, _, text in reader.blocks:
        (tmp_path / "compose.yaml").write_text(STACK if "stack" in text else "services: {web: {image: nginx}}\n")
        _run_with_both_sockets(old, new, reader.script(text))
    assert new.docker("run", "--rm", "-v", "data:/data", "busybox", "cat", "/data/file") == "kept\n"
    until(lambda: "Running" in new.docker("stack", "ps", "shop"), "the stack runs")
    read = ("exec", new.docker("ps", "-q", "-f", "name=shop_web.1").strip(), "cat", "/run/secrets/password", "/site")
    assert new.docker(*read) == "open sesamea: 1\n"


def _run_with_both_sockets(docker: Host, shoal: Host, command: list[str]) -> None:
    """Run `command` in a mount namespace in which both sockets are at their default paths."""
    sockets = f"ln -s {docker.url[7:]} /run/docker.sock; mkdir /run/shoal; ln -s {shoal.url[7:]} /run/shoal/shoal.sock"
    prepare = f"mount -t tmpfs run /run; {sockets}; " + 'exec "$@"'
    subprocess.run(["unshare", "--mount", "sh", "-ec", prepare, "sh", *command], check=True, timeout=120)
