"""Tests that published ports are left to the host processes that have just used them."""

import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from common.errors import ShoalError
from common.model import NodeDescription, PortConfig, Task
from common.protocol.wire import Assignments, ServiceEndpoint
from tests.harness.ports import free_port
from worker.network.base import PortMapping
from worker.network.services import foreign_ports
from worker.network.services.foreign_ports import HOLD_DURATION, ForeignPorts
from worker.network.services.host_listeners import HostPort, find_host_listeners
from worker.network.services.task_ports import respect_host_processes

SSH = HostPort("tcp", 22)


class Host:
    """Has a virtual clock, and a set of ports in place of processes."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.records = directory / "records"
        self.uptime = 1000.0
        self.listening = {SSH}
        self._boot_id = directory / "boot_id"
        self._boot_id.write_text("first")
        monkeypatch.setattr(foreign_ports, "_BOOT_ID_FILE", self._boot_id)
        monkeypatch.setattr(foreign_ports, "seconds_since_boot", lambda: self.uptime)
        monkeypatch.setattr(foreign_ports, "find_host_listeners", lambda ports, _: self.listening & set(ports))

    def start_daemon(self) -> ForeignPorts:
        foreign = ForeignPorts(self.records, (), lambda _: False, lambda _: None)
        foreign.load_holds()
        return foreign

    def reboot(self, uptime: float) -> None:
        self._boot_id.write_text("second")
        self.uptime = uptime


def ingress(claim: str) -> Assignments:
    ports = [PortConfig(protocol="tcp", published_port=22)]
    endpoint = ServiceEndpoint(service_id="s", service_name="git", network_id="n", ports=ports, port_claim=claim)
    return Assignments(endpoints={endpoint.id: endpoint})


def host_mode(claim: str, address: str = "") -> Assignments:
    ports = (PortConfig(protocol="tcp", published_port=22, publish_mode="host", host_ip=address),)
    return Assignments(tasks={"t": Task(id="t", endpoint_ports=ports, port_claim=claim)})


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    return Host(tmp_path, monkeypatch)


async def see_sshd_then_stop_it(host: Host) -> ForeignPorts:
    foreign = host.start_daemon()
    foreign.set_desired(ingress("a"), confirmed=True)
    await foreign.check_published_ports([SSH])
    assert foreign.describe(NodeDescription()).awaited_ports == []
    host.listening.clear()
    await foreign.check_published_ports([SSH])
    assert foreign.describe(NodeDescription()).awaited_ports == ["22/tcp"]
    return foreign


async def test_hold_ends_on_time_despite_a_daemon_restart(host: Host) -> None:
    await see_sshd_then_stop_it(host)
    host.uptime += HOLD_DURATION - 1
    foreign = host.start_daemon()
    assert foreign.is_held(SSH)
    assert not foreign.is_held(HostPort("udp", 22))
    host.uptime += 1
    assert not foreign.is_held(SSH)


@pytest.mark.parametrize("uptime", [5, 5000])
@pytest.mark.parametrize("is_damaged", [False, True])
async def test_hold_starts_again_after_a_boot_despite_a_deploy_in_between(
    host: Host, uptime: int, is_damaged: bool
) -> None:
    await see_sshd_then_stop_it(host)
    if is_damaged:
        (host.records / "22-tcp").write_text("")
    host.reboot(uptime)
    foreign = host.start_daemon()
    foreign.set_desired(ingress("a"), confirmed=False)
    foreign.set_desired(ingress("b"), confirmed=True)
    host.uptime += HOLD_DURATION - 1
    assert foreign.is_held(SSH)
    host.uptime += 1
    assert not host.start_daemon().is_held(SSH)


@pytest.mark.parametrize("renewed", [ingress("b"), host_mode("b")])
async def test_only_a_new_claim_ends_a_hold(host: Host, renewed: Assignments) -> None:
    foreign = await see_sshd_then_stop_it(host)
    for assignments in (Assignments(), host_mode("a"), ingress("a")):
        foreign.set_desired(assignments, confirmed=True)
        assert foreign.is_held(SSH)
    foreign.set_desired(renewed, confirmed=True)
    await foreign.settle_new_claims()
    assert not foreign.is_held(SSH)
    assert not host.start_daemon().is_held(SSH)


@pytest.mark.parametrize("renewed", [ingress("b"), host_mode("b")])
async def test_new_claim_leaves_the_hold_of_a_listening_process(host: Host, renewed: Assignments) -> None:
    foreign = host.start_daemon()
    foreign.set_desired(ingress("a"), confirmed=True)
    await foreign.check_published_ports([SSH])
    foreign.set_desired(renewed, confirmed=True)
    assert foreign.is_held(SSH)
    await foreign.settle_new_claims()

    host.listening.clear()
    foreign.set_desired(renewed, confirmed=True)
    await foreign.check_holds()
    assert foreign.is_held(SSH)


async def test_new_claim_on_another_address_ends_the_hold(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(foreign_ports, "find_host_listeners", lambda _, address: set() if address else {SSH})
    foreign = host.start_daemon()
    foreign.set_desired(host_mode("a"), confirmed=True)
    await foreign.check_published_ports([SSH])
    foreign.set_desired(host_mode("b", "192.0.2.1"), confirmed=True)
    await foreign.settle_new_claims()
    assert not foreign.is_held(SSH)


@pytest.mark.parametrize("is_claimed", [True, False])
async def test_timer_renews_the_hold_while_a_task_waits(
    host: Host, monkeypatch: pytest.MonkeyPatch, is_claimed: bool
) -> None:
    foreign = host.start_daemon()
    foreign.set_desired(host_mode("a") if is_claimed else Assignments(), confirmed=True)
    await foreign.check_published_ports([SSH])
    end = host.uptime + 2 * HOLD_DURATION

    async def pass_time(seconds: float | None, _: object) -> None:
        if seconds is None or host.uptime >= end:
            raise TimeoutError
        host.uptime += seconds

    monkeypatch.setattr(foreign_ports, "wait_event", pass_time)
    with pytest.raises(TimeoutError):
        await foreign.watch_holds()
    assert foreign.is_held(SSH) == is_claimed
    assert (host.uptime < end) != is_claimed  # no timer runs without a hold


async def test_task_waits_for_the_port_on_which_it_has_failed(host: Host) -> None:
    foreign = host.start_daemon()

    async def start_task() -> None:
        async with respect_host_processes(foreign, [PortMapping(protocol="tcp", container_port=22, host_port=22)]):
            if host.listening:
                raise ShoalError("port is already allocated")

    for _ in range(3):
        with pytest.raises(ShoalError, match="port is already allocated"):
            await start_task()
        host.uptime += HOLD_DURATION - 1
    host.listening.clear()
    with pytest.raises(ShoalError, match=r"waits five minutes .* restart or deploy"):
        await start_task()

    host.uptime += 1
    await start_task()
    host.reboot(5)
    assert not host.start_daemon().is_held(SSH)


@contextmanager
def listening_process(program: Path, port: HostPort) -> Iterator[None]:
    program.symlink_to(shutil.which("cat") or "/bin/cat")
    with socket.socket(type=socket.SOCK_STREAM if port.protocol == "tcp" else socket.SOCK_DGRAM) as sock:
        sock.bind(("127.0.0.1", port.number))
        if port.protocol == "tcp":
            sock.listen()
        assert not find_host_listeners([port])  # it is still the daemon's own
        pipe = subprocess.PIPE
        process = subprocess.Popen(["cat"], executable=program, stdin=pipe, stdout=pipe, pass_fds=[sock.fileno()])
    with process:
        assert process.stdin
        assert process.stdout
        os.write(process.stdin.fileno(), b"\n")
        process.stdout.readline()  # it has its new name by now
        yield


@pytest.mark.parametrize("protocol", ["tcp", "udp"])
@pytest.mark.parametrize(("program", "counts"), [("sshd", True), ("docker-proxy", False)])
def test_host_processes_count_except_dockers_proxy(tmp_path: Path, protocol: str, program: str, counts: bool) -> None:
    port = HostPort(protocol, free_port())
    with listening_process(tmp_path / program, port):
        assert bool(find_host_listeners([port])) == counts
        assert not find_host_listeners([port], "127.0.0.2")
    assert not find_host_listeners([port])
