"""Tests the lab itself: host isolation, fault injection and cleanup."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from examples.lab.cgroups import LabCgroup
from examples.lab.hosts import REPO, Host, Lab
from examples.lab.layout import BRIDGE, Blueprint, Folder, LabError
from tests.harness.lab import lab as make
from tests.harness.machine import cgroup_directories, run
from tests.harness.wait import until

pytestmark = pytest.mark.long

_SLEEP = ("sleep", "100000")
_NAMESPACES = ("net", "pid", "mnt", "uts", "ipc", "cgroup")


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    """Create two managers and a worker that have not formed a cluster yet."""
    with make(managers=2, workers=1, form=False, disk=256 << 20) as new_lab:
        yield new_lab


@pytest.fixture(autouse=True)
def restore_hosts(lab: Lab) -> Iterator[None]:
    """Restore all hosts and links after each test."""
    yield
    lab.heal()
    for host in lab.hosts:
        if host.state() == "frozen":
            host.thaw()
        host.start()


def _count_ping_replies(source: Host, target: Host, *, count: int = 1, family: str = "-4") -> int:
    """Return how many of `count` pings get a reply within two seconds."""
    address = target.ip6 if family == "-6" else target.ip
    command = source.command("busybox", "ping", family, "-c", str(count), "-i", "0.01", "-W", "1", "-w", "2", address)
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    return sum("bytes from" in line for line in result.stdout.splitlines())


def _count_delivered(source: Host, target: Host, count: int = 1) -> int:
    """Return how many of `count` one-way datagrams arrive."""
    listen = (
        "import socket, sys; s = socket.socket(type=socket.SOCK_DGRAM); s.bind(('', 7000)); s.settimeout(0.5)\n"
        "print('bound', flush=True)\n"
        "sys.stdin.read()\n"  # the timeout starts only after the sender has exited
        "try:\n  while True: s.recv(9); print('got')\nexcept TimeoutError: pass"
    )
    send = f"import socket; s = socket.socket(type=socket.SOCK_DGRAM)\nfor _ in range({count}): s.sendto(b'x', ('{target.ip}', 7000))"
    command = target.command("python3", "-c", listen)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout is not None
        assert server.stdout.readline() == "bound\n"
        source.run("python3", "-c", send)
        return server.communicate()[0].count("got")


def test_hosts_have_separate_namespaces(lab: Lab) -> None:
    inits = [host.init for host in lab.hosts]
    for kind in _NAMESPACES:
        inodes = {init.namespace_inode(kind) for init in inits if init} | {os.stat(f"/proc/self/ns/{kind}").st_ino}
        assert len(inodes) == len(lab.hosts) + 1, kind
    for host in lab.hosts:
        assert host.run("hostname") == f"{host.name}\n"
        assert host.run("cat", "/etc/hostname") == f"{host.name}\n"
        assert host.run("cat", "/proc/1/comm") == "catatonit\n"
    assert len({host.docker("info", "--format", "{{.Swarm.NodeID}}") for host in lab.hosts}) == 3


def test_leak_check_finds_links_and_mounts_only_inside_the_rack(lab: Lab) -> None:
    """The outer machine sees only the lab's directories. Links and mounts are visible only inside the rack's namespaces."""
    script = (
        "import sys; from pathlib import Path; from tests.harness.lab import Folder, traces\n"
        "folder = Folder(Path(sys.argv[1]))\n"
        "for line in traces(folder, folder.load()): print(line)"
    )
    command = ("env", f"PYTHONPATH={REPO}", sys.executable, "-c", script, str(lab.folder.path))
    outside, inside = (
        sorted({line.split()[0] for line in run(*invocation).splitlines()})
        for invocation in (command, lab.rack.command(*command))
    )
    assert outside == ["directory"]
    assert inside == ["directory", "link", "mount"]


def test_hosts_reach_each_other_and_the_outside(lab: Lab) -> None:
    manager, _, worker = lab.hosts
    assert _count_ping_replies(manager, worker)
    assert _count_ping_replies(worker, manager, family="-6")
    assert "worker1" in manager.run("getent", "hosts", worker.ip)
    assert "0% packet loss" in lab.outside("busybox", "ping", "-c", "1", worker.ip)


def test_cut_and_heal(lab: Lab) -> None:
    manager, other, worker = lab.hosts
    # Resolve the MAC addresses first: a lookup that starts during the cut can still fail after it is healed.
    assert _count_ping_replies(manager, worker)
    assert _count_ping_replies(worker, manager, family="-6")
    lab.cut("manager1", "workers")
    assert not _count_ping_replies(manager, worker)
    assert not _count_ping_replies(worker, manager, family="-6")
    assert _count_ping_replies(manager, other)
    assert _count_ping_replies(other, worker)
    lab.heal("worker1", "manager1")
    assert _count_ping_replies(manager, worker)


def test_cut_one_way(lab: Lab) -> None:
    manager, _, worker = lab.hosts
    assert _count_ping_replies(manager, worker)  # resolves the MAC addresses in both directions
    lab.cut("manager1", "worker1", one_way=True)
    assert _count_delivered(manager, worker) == 0
    assert _count_delivered(worker, manager) == 1


def test_loss_and_rate(lab: Lab) -> None:
    manager, other, worker = lab.hosts
    assert _count_ping_replies(manager, worker)  # a lost ARP request would hold back all datagrams
    lab.drop("manager1", "worker1", 50, one_way=True)
    assert 50 < _count_delivered(manager, worker, 200) < 150
    lab.heal()
    lab.slow("manager1", "worker1", 8_000_000, one_way=True)
    slow, fast = _throughput(manager, worker, "1M"), _throughput(manager, other, "64M")
    assert 4_000_000 < slow < 9_000_000
    assert fast > 20 * slow
    manager.kill()
    manager.start()
    assert _throughput(worker, manager, "64M") > 20 * slow
    assert _throughput(manager, worker, "1M") < 9_000_000  # the rate limit survives a host restart


def test_delay(lab: Lab) -> None:
    manager, other, worker = lab.hosts
    assert _round_trip_ms(manager, worker) < 15
    lab.delay("manager1", "worker1", 30)
    assert 60 <= _round_trip_ms(manager, worker) < 75
    assert _round_trip_ms(manager, other) < 15
    lab.delay("manager1", "worker1", 0, one_way=True)
    assert 30 <= _round_trip_ms(manager, worker) < 45
    worker.kill()
    worker.start()
    assert 30 <= _round_trip_ms(manager, worker) < 45
    lab.heal()
    assert _round_trip_ms(manager, worker) < 15


def _round_trip_ms(source: Host, target: Host) -> float:
    """Return the lowest round-trip time of five pings, in milliseconds."""
    output = source.run("busybox", "ping", "-c", "5", "-i", "0.05", target.ip)
    return float(output.rpartition("= ")[2].partition("/")[0])


def _throughput(source: Host, target: Host, size: str) -> float:
    """Return the throughput of one TCP stream, in bits per second."""
    with subprocess.Popen(
        target.command("iperf3", "-s", "-1", "--forceflush"), stdout=subprocess.PIPE, text=True
    ) as server:
        assert server.stdout is not None
        until(lambda: "listening" in (server.stdout.readline() if server.stdout else ""), "iperf3 listens")
        result = json.loads(source.run("iperf3", "-c", target.ip, "-n", size, "-J"))
        server.stdout.read()
    return float(result["end"]["sum_received"]["bits_per_second"])


def test_containers_work_inside_a_lab_host(lab: Lab) -> None:
    """Exec, top, stats, OOM detection and kill must work through nested PID and cgroup namespaces."""
    host = lab.workers[0]
    host.docker("run", "-d", "--name", "one", "-m", "64m", "busybox", *_SLEEP)
    assert "sleep 100000" in host.docker("exec", "one", "ps")
    assert "sleep 100000" in host.docker("top", "one")
    assert "64MiB" in host.docker("stats", "--no-stream", "one")
    exhaust_memory = ("sh", "-c", "x=aaaaaaaa; while :; do x=$x$x; done")
    with pytest.raises(LabError, match="exit code 137"):
        host.docker("run", "--name", "eater", "-m", "16m", "busybox", *exhaust_memory)
    assert host.docker("inspect", "--format", "{{.State.OOMKilled}}", "eater") == "true\n"
    host.docker("kill", "one")
    assert host.docker("inspect", "--format", "{{.State.ExitCode}}", "one") == "137\n"
    host.docker("rm", "one", "eater")


def test_power_cut(lab: Lab) -> None:
    host = lab.workers[0]
    host.docker("run", "-d", "--name", "lost", "busybox", *_SLEEP)
    host.docker("run", "-d", "--name", "paused", "busybox", *_SLEEP)
    host.docker("pause", "paused")
    host.docker("node", "ls")  # starts the manager process, which an idle single node stops
    pids = host.group.pids()
    assert len(pids) >= 7  # an init, two daemons, two containers with their monitors
    host.kill()
    assert host.state() == "off"
    until(lambda: not any(Path(f"/proc/{pid}").exists() for pid in pids), "the kernel has reaped the host's processes")
    assert "worker1" not in lab.outside("ip", "-br", "link")
    host.start()
    assert host.docker("ps", "-q") == ""
    assert host.docker("ps", "-aq", "--filter", "name=lost") != ""
    host.docker("rm", "-f", "lost", "paused")


def test_bridge_keeps_its_mac_address_when_hosts_are_killed(lab: Lab) -> None:
    """If the address changed, the remaining hosts could not reach the outside for half a minute."""

    def mac() -> str:
        return json.loads(lab.outside("ip", "-json", "link", "show", BRIDGE))[0]["address"]

    before = mac()
    for host in lab.hosts:
        host.kill()
        assert mac() == before


def test_killing_daemons_leaves_host_and_containers_running(lab: Lab) -> None:
    host = lab.managers[0]
    host.docker("run", "-d", "--name", "kept", "busybox", *_SLEEP)
    first = host.manager
    host.kill_daemon("manager")
    until(lambda: host.manager not in (None, first), "the manager is restarted")
    host.kill_daemon()
    assert host.state() == "on"
    host.start()
    assert host.docker("exec", "kept", "hostname")
    host.stop()
    assert host.state() == "on"
    host.start()
    assert host.docker("ps", "-q")
    host.docker("rm", "-f", "kept")


def test_freeze(lab: Lab) -> None:
    host = lab.managers[1]
    host.freeze()
    assert host.state() == "frozen"
    assert not host.answers()
    with pytest.raises(LabError, match="frozen"):
        host.stop()
    host.thaw()
    until(host.answers, "the thawed host responds")
    host.docker("node", "ls")
    host.freeze("manager")
    until(host.answers, "shoald responds while its manager is frozen")
    assert host.manager
    assert host.manager.is_stopped()
    host.thaw()
    until(lambda: host.docker("node", "ls"), "the manager responds")


def test_a_frozen_host_can_be_killed(lab: Lab) -> None:
    host = lab.workers[0]
    host.freeze()
    host.kill()
    assert host.state() == "off"


def test_full_disk(lab: Lab) -> None:
    host = lab.workers[0]
    host.fill()
    with pytest.raises(LabError, match="No space left"):
        host.run("dd", "if=/dev/zero", "of=/var/lib/shoal/more", "bs=64k", "count=1")
    host.unfill()
    host.run("dd", "if=/dev/zero", "of=/var/lib/shoal/more", "bs=64k", "count=1")
    host.run("rm", "/var/lib/shoal/more")


def test_unknown_host_unknown_lab_and_duplicate_lab_are_errors(lab: Lab, tmp_path: Path) -> None:
    with pytest.raises(LabError, match="unknown host 'worker9'"):
        lab.cut("worker9")
    with pytest.raises(LabError, match="no lab found in"):
        Lab.open(Folder.named("other", tmp_path))
    with pytest.raises(LabError, match="already"):
        Lab.up(lab.folder, lab.blueprint)


def test_process_that_fails_to_start_is_reported_with_its_complete_output(lab: Lab, tmp_path: Path) -> None:
    slow_failure = "echo mount failed >&2; sleep 0.2; echo no such device >&2; exit 1"
    with pytest.raises(LabError, match=r"failed to start:\nmount failed\nno such device$"):
        lab.rack.spawn("sh", "-c", slow_failure, output=tmp_path / "output.log")


def test_lab_without_process_records_is_torn_down(tmp_path: Path) -> None:
    """Simulate a creator that was killed before it recorded the lab's processes, while a client outside the hosts still runs."""
    directory = Folder.named("lost", tmp_path)
    new_lab = Lab.up(directory, Blueprint(managers=0, workers=1), start=False)
    try:
        client = subprocess.Popen(new_lab.rack.command("sleep", "1000"))
        pids = new_lab.host("worker1").group.pids() + [
            process.pid for process in new_lab.rack.group.direct_processes(leaf=False)
        ]
        for file in (directory.rack, new_lab.hosts[0].folder / "init.json"):
            file.unlink()
    finally:
        new_lab.down()
    assert client.wait(10) != 0
    until(lambda: not any(Path(f"/proc/{pid}").exists() for pid in pids), "all processes have exited")
    assert not cgroup_directories(directory.group)


def test_a_second_lab_from_the_command_line(tmp_path: Path) -> None:
    """The second lab uses the same addresses as the first, and is removed after its rack process was killed."""
    command = [str(REPO / "examples/lab/lab"), "--dir", str(tmp_path), "--name", "two"]
    run(*command, "up", "-m", "1", "-w", "0", "--no-image", "--no-cluster")
    try:
        assert run(*command, "enter", "manager1", "hostname") == "manager1\n"
        assert "Leader" in run(*command, "docker", "manager1", "node", "ls")
        assert "running" in run(*command, "status")
        os.kill(Lab.open(Folder.named("two", tmp_path)).rack.process.pid, 9)  # type: ignore[union-attr]
        failed = subprocess.run([*command, "start", "manager1"], capture_output=True, text=True, check=False)
        assert (failed.returncode, failed.stderr.partition(":")[0]) == (1, "lab")
    finally:
        run(*command, "down")
    assert not (tmp_path / "two").exists()
    assert not LabCgroup(Folder.named("two", tmp_path).group).pids()
    assert not cgroup_directories(Folder.named("two", tmp_path).group)


def test_host_boots_from_snapshot_at_new_address_after_clean_shutdown():
    with make(1, 0, form=False, boot_ids=True) as cluster_lab:
        host = cluster_lab.hosts[0]
        first_boot = host.run("cat", "/proc/sys/kernel/random/boot_id")
        host.docker("volume", "create", "early")
        host.snapshot_disk()
        host.docker("volume", "create", "late")

        host.shut_down()
        assert "host is shutting down" in host.log.read_text()

        host.restore_disk()
        host.change_address(200)
        host.start()
        assert host.docker("volume", "ls", "--quiet").split() == ["early"]
        assert "10.77.0.200/24" in host.run("ip", "address")
        assert host.run("cat", "/proc/sys/kernel/random/boot_id") != first_boot
        assert cluster_lab.folder.load().hosts() == [host.address]
