"""Tests SSH commands for Vagrant machines and the parsing of Vagrant's status output."""

from pathlib import Path

from examples.lab.vagrant import VagrantHost, parse_running_machines

_STATUS = """\
1700000000,worker1,metadata,provider,virtualbox
1700000000,worker1,state,running
1700000000,manager10,state,running
1700000000,manager2,state,running
1700000000,manager1,state,poweroff
1700000000,,ui,info,Current machine states
"""


def test_running_machines() -> None:
    assert parse_running_machines(_STATUS) == ["manager2", "manager10", "worker1"]


def test_addresses_match_the_vagrantfile() -> None:
    assert [VagrantHost(name).ip for name in ("manager1", "manager12", "worker2")] == [
        "192.168.56.11",
        "192.168.56.22",
        "192.168.56.102",
    ]


def test_ssh_quotes_once_for_the_remote_shell() -> None:
    command = VagrantHost("worker1", Path("/c")).ssh_command("docker", "node", "ls", "--format", "{{json .}}")
    assert command[-3:] == ["worker1", "--", "sudo docker node ls --format '{{json .}}'"]
