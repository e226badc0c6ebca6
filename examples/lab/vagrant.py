"""Implements `vagrant-scenario`, which runs the scenario on the virtual machines of the Vagrantfile in this directory.

Commands run over ssh with Vagrant's configuration, and a power cut is `vagrant halt --force`.
"""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path

from examples.lab.cluster import Cluster
from examples.lab.layout import LabError
from examples.lab.processes import run, wait_for_condition
from examples.lab.scenario import Scenario, print_heading

_HERE = Path(__file__).resolve().parent
_SSH_CONFIG = _HERE / ".vagrant" / "ssh-config"
_BOOT_TIMEOUT = 300.0  # seconds


class VagrantHost:
    """A machine of the Vagrantfile, identified by name."""

    def __init__(self, name: str, ssh_config: Path = _SSH_CONFIG) -> None:
        self.name = name
        self.ssh_config = ssh_config
        self.is_manager = name.startswith("manager")
        self.ip = f"192.168.56.{(10 if self.is_manager else 100) + int(re.sub('[a-z]', '', name))}"

    def ssh_command(self, *command: str) -> list[str]:
        """Return a command line that runs `command` on the machine as root."""
        options = ["-F", str(self.ssh_config), "-o", "ConnectTimeout=3", "-o", "BatchMode=yes"]
        return ["ssh", *options, self.name, "--", f"sudo {shlex.join(command)}"]

    def docker(self, *arguments: str, timeout: float = 120) -> str:
        return run(*self.ssh_command("docker", "-H", "unix:///run/shoal/shoal.sock", *arguments), timeout=timeout)

    def kill(self) -> None:
        _vagrant("halt", "--force", self.name)

    def start(self) -> None:
        _vagrant("up", "--no-provision", self.name)
        wait_for_condition(self._is_responding, f"shoald responds on {self.name}", timeout=_BOOT_TIMEOUT, every=1.0)

    def _is_responding(self) -> bool:
        try:
            return bool(self.docker("version", timeout=10))
        except LabError:
            return False


def _vagrant(*arguments: str) -> str:
    return run("env", f"VAGRANT_CWD={_HERE}", "vagrant", *arguments, timeout=_BOOT_TIMEOUT)


def parse_running_machines(status: str) -> list[str]:
    """Return the running machines in the output of `vagrant status --machine-readable`, managers first."""
    lines = [line.split(",") for line in status.splitlines()]
    names = {words[1] for words in lines if words[2:4] == ["state", "running"]}
    return sorted(names, key=lambda name: (not name.startswith("manager"), len(name), name))


def main(arguments: Sequence[str]) -> int:
    """Form the cluster if the machines are not one yet, and run the scenario."""
    if arguments:
        print(f"usage: vagrant-scenario (unexpected argument {arguments[0]!r})", file=sys.stderr)
        return 2
    try:
        hosts = [VagrantHost(name) for name in parse_running_machines(_vagrant("status", "--machine-readable"))]
        if not hosts:
            raise LabError("no machines are running: run `vagrant up` in examples/lab")
        _SSH_CONFIG.write_text(_vagrant("ssh-config", *(host.name for host in hosts)))
        cluster = Cluster(hosts)
        if len(cluster.nodes()) == 1:
            print_heading("Form the cluster")
            cluster.form()
        Scenario(cluster).run()
    except (LabError, OSError) as error:
        print(f"vagrant-scenario: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
