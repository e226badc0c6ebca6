"""Tests the container lifecycle through the Docker CLI and the API, with one daemon and real namespaces and processes."""

import json
import os
import platform
import shutil
import struct
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPResponse
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from common.settings import DaemonSettings
from tests.harness.api import UnixHttpConnection
from tests.harness.daemon import Daemon
from tests.harness.docker_version import requires_docker_23
from tests.harness.machine import Snapshot
from tests.harness.wait import until
from worker.runtime.cgroups import Cgroup

SLEEP = ("busybox", "sleep", "1000")


@pytest.fixture(autouse=True)
def _clean(shoald: Daemon) -> Iterator[None]:
    """Remove all containers after each test and check that the host is unchanged."""
    before = shoald.snapshot()
    yield
    shoald.remove_all_containers()
    until(lambda: not _leftovers(before, shoald), lambda: f"leftovers: {_leftovers(before, shoald)}")


def _leftovers(before: Snapshot, shoald: Daemon) -> list[str]:
    """Return the resources that containers leaked. The ingress network is ignored because it can appear at any time."""
    differences = before.differences(shoald.snapshot())
    return [line for line in differences if not line.startswith(("nft:", "links: new br-"))]


def inspect(shoald: Daemon, name: str) -> dict[str, Any]:
    details: dict[str, Any] = shoald.call_api(f"/containers/{name}/json")
    return details


def run(shoald: Daemon, *arguments: str) -> str:
    return shoald.docker("run", "--rm", *arguments).strip()


def test_run_forwards_output_and_exit_code(shoald: Daemon) -> None:
    result = shoald.docker_result("run", "--rm", "busybox", "sh", "-c", "echo out; echo err >&2; exit 7")
    assert (result.returncode, result.stdout, result.stderr) == (7, "out\n", "err\n")


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        (("nosuch",), 127, "executable file not found in $PATH"),
        (("/no/such",), 127, "no such file or directory"),
        (("/etc/passwd",), 126, "permission denied"),
        (("/tmp",), 126, "permission denied"),
    ],
)
def test_a_command_that_cannot_run_gives_dockers_exit_code(
    shoald: Daemon, arguments: tuple[str, ...], code: int, message: str
) -> None:
    result = shoald.docker_result("run", "--rm", "busybox", *arguments)
    assert result.returncode == code, result.stderr
    assert message in result.stderr
    assert shoald.docker("ps", "-aq") == ""


def test_failed_start_is_recorded_in_state(shoald: Daemon) -> None:
    shoald.docker("create", "--name", "bad", "busybox", "nosuch")
    assert shoald.docker_result("start", "bad").returncode != 0
    state = inspect(shoald, "bad")["State"]
    assert (state["Status"], state["ExitCode"]) == ("created", 127)
    assert "executable file not found" in state["Error"]


@pytest.mark.cgroup_v2
def test_lifecycle_states_and_status_codes(shoald: Daemon) -> None:
    shoald.docker("create", "--name", "web", *SLEEP)
    assert inspect(shoald, "web")["State"]["Status"] == "created"
    for action, status, repeat_status in (("start", 204, 304), ("stop?t=0", 204, 304), ("start", 204, 304)):
        assert shoald.status(f"/containers/web/{action}") == status
        assert shoald.status(f"/containers/web/{action}") == repeat_status
    shoald.docker("pause", "web")
    assert inspect(shoald, "web")["State"]["Paused"]
    assert shoald.status("/containers/web/pause") == 409
    shoald.docker("unpause", "web")
    started_at = inspect(shoald, "web")["State"]["StartedAt"]
    shoald.docker("restart", "-t", "0", "web")
    assert inspect(shoald, "web")["State"]["StartedAt"] != started_at
    shoald.docker("kill", "web")
    state = inspect(shoald, "web")["State"]
    assert (state["Status"], state["ExitCode"], state["Pid"]) == ("exited", 137, 0)
    assert shoald.status("/containers/web/kill") == 409
    shoald.docker("rm", "web")
    assert shoald.status("/containers/web/start") == 404


def test_names_are_unique_and_can_be_changed(shoald: Daemon) -> None:
    container_id = shoald.docker("create", "--name", "one", *SLEEP).strip()
    refused = shoald.docker_result("create", "--name", "one", *SLEEP)
    assert f'The container name "/one" is already in use by container "{container_id}"' in refused.stderr
    shoald.docker("rename", "one", "two")
    assert inspect(shoald, container_id)["Name"] == "/two"
    shoald.docker("create", "--name", "one", *SLEEP)
    assert shoald.docker_result("rename", "one", "two").returncode == 1


@pytest.mark.parametrize("name", ["../up", "a b", "x", "ä" * 3, "-dash", "a/b", "n" * 300])
def test_hostile_names_are_refused(shoald: Daemon, name: str) -> None:
    result = shoald.docker_result("create", "--name", name, *SLEEP)
    assert result.returncode == 1
    assert "nvalid" in result.stderr


def test_wait_conditions(shoald: Daemon) -> None:
    shoald.docker("create", "--name", "ww", "busybox", "sh", "-c", "exit 3")
    assert _wait(shoald, "not-running") == 0
    with _start_wait(shoald, "next-exit") as next_exit, _start_wait(shoald, "removed") as removed:
        shoald.docker("start", "ww")
        assert json.load(next_exit)["StatusCode"] == 3
        shoald.docker("rm", "ww")
        assert json.load(removed)["StatusCode"] == 3
    assert shoald.status("/containers/ww/wait") == 404


@contextmanager
def _start_wait(shoald: Daemon, condition: str) -> Iterator[HTTPResponse]:
    """Yield the pending response. The daemon sends its headers once the wait is registered."""
    with closing(UnixHttpConnection(shoald.socket, timeout=120)) as connection:
        connection.request("POST", f"/containers/ww/wait?condition={condition}")
        with connection.getresponse() as response:
            yield response


def _wait(shoald: Daemon, condition: str) -> int:
    code: int = shoald.call_api(f"/containers/ww/wait?condition={condition}", "POST")["StatusCode"]
    return code


def test_auto_remove_deletes_anonymous_volumes(shoald: Daemon) -> None:
    shoald.docker("run", "--rm", "-v", "/data", "-v", "kept:/kept", "busybox", "touch", "/data/x", "/kept/y")
    until(lambda: shoald.docker("volume", "ls", "-q").split() == ["kept"], "only the named volume is left")
    assert run(shoald, "-v", "kept:/k:ro", "busybox", "ls", "/k") == "y"
    shoald.docker("volume", "rm", "kept")


def test_restart_does_not_trigger_auto_remove(shoald: Daemon) -> None:
    id = shoald.docker("run", "-d", "--rm", "--name", "again", *SLEEP).strip()
    first = inspect(shoald, "again")["State"]["StartedAt"]
    shoald.docker("restart", "-t", "0", "again")
    after = inspect(shoald, "again")
    assert (after["Id"], after["State"]["Status"]) == (id, "running")
    assert after["State"]["StartedAt"] != first
    shoald.docker("stop", "-t", "0", "again")
    until(lambda: shoald.call_api("/containers/json", all="1") == [], "the container is auto-removed after it stops")


def test_events_come_in_dockers_order(shoald: Daemon) -> None:
    start = time.time()
    shoald.docker("run", "-d", "--name", "ev", *SLEEP)
    shoald.docker("stop", "-t", "0", "ev")
    shoald.docker("rm", "ev")
    filters = quote(json.dumps({"type": ["container"], "container": ["ev"]}))
    lines = shoald.curl(f"/events?since={start}&until={time.time()}&filters={filters}").splitlines()
    events = [json.loads(line) for line in lines]
    assert [event["Action"] for event in events] == ["create", "start", "kill", "kill", "die", "stop", "destroy"]
    died = events[4]["Actor"]["Attributes"]
    assert (died["exitCode"], died["image"], died["name"]) == ("137", "busybox", "ev")
    assert 0 <= int(died["execDuration"]) <= events[4]["timeNano"] / 1e9 - start


def test_restart_policies(shoald: Daemon) -> None:
    shoald.docker("run", "-d", "--name", "fail", "--restart", "on-failure:2", "busybox", "false")
    until(lambda: inspect(shoald, "fail")["State"]["Status"] == "exited", "both retries are exhausted")
    assert inspect(shoald, "fail")["RestartCount"] == 2
    shoald.docker("run", "-d", "--name", "again", "--restart", "always", "busybox", "true")
    until(lambda: inspect(shoald, "again")["RestartCount"] >= 2, "the container restarts repeatedly")
    shoald.docker("stop", "again")
    assert inspect(shoald, "again")["State"]["Status"] == "exited"
    assert "can't create 'AutoRemove' container with restart policy" in shoald.curl(
        "/containers/create", "-X", "POST", "-H", "Content-Type: application/json", "-d",
        json.dumps({"Image": "busybox", "HostConfig": {"AutoRemove": True, "RestartPolicy": {"Name": "always"}}}),
    )  # fmt: skip
    shoald.docker("run", "-d", "--rm", "--name", "once", *SLEEP)
    assert shoald.status("/containers/once/update", body={"RestartPolicy": {"Name": "always"}}) == 409


def test_health_checks_pass_through_their_states(shoald: Daemon) -> None:
    check = [
        "--health-cmd",
        "test -e /tmp/ok || { until [ -e /tmp/fail ]; do sleep 0.05; done; echo missing; exit 1; }",
        "--health-interval",
        "100ms",
        "--health-retries",
        "2",
    ]
    shoald.docker("run", "-d", "--name", "hc", *check, *SLEEP)
    assert inspect(shoald, "hc")["State"]["Health"]["Status"] == "starting"
    shoald.docker("exec", "hc", "touch", "/tmp/fail")
    until(lambda: inspect(shoald, "hc")["State"]["Health"]["Status"] == "unhealthy", "the container becomes unhealthy")
    assert inspect(shoald, "hc")["State"]["Health"]["Log"][-1]["Output"] == "missing\n"
    shoald.docker("exec", "hc", "touch", "/tmp/ok")
    until(lambda: inspect(shoald, "hc")["State"]["Health"]["Status"] == "healthy", "the container becomes healthy")
    assert "(healthy)" in shoald.docker("ps")
    assert shoald.docker("ps", "-q", "--filter", "health=healthy") != ""
    shoald.docker("pause", "hc")
    assert shoald.docker("ps", "-q", "--filter", "health=healthy") == ""
    assert inspect(shoald, "hc")["State"]["Health"]["Status"] == "unhealthy"
    shoald.docker("unpause", "hc")
    now = str(int(time.time()) + 1)
    events = shoald.docker(
        "events", "--since", "0", "--until", now, "--filter", "container=hc", "--format", "{{json .}}"
    )
    probe = next(json.loads(line) for line in events.splitlines() if "test -e" in line)["Actor"]["Attributes"]["execID"]
    actions = [
        event for event in map(json.loads, events.splitlines()) if probe in event["Actor"]["Attributes"].values()
    ]
    assert [event["Action"].partition(":")[0] for event in actions] == ["exec_create", "exec_start", "exec_die"]
    assert actions[0]["Action"].startswith("exec_create: /bin/sh -c test -e")
    assert actions[2]["Actor"]["Attributes"]["exitCode"] == "1"


def test_a_slow_health_check_times_out(shoald: Daemon) -> None:
    check = [
        "--health-cmd",
        "sleep 100",
        "--health-interval",
        "50ms",
        "--health-timeout",
        "100ms",
        "--health-retries",
        "1",
    ]
    shoald.docker("run", "-d", "--name", "hc", *check, *SLEEP)
    until(lambda: inspect(shoald, "hc")["State"]["Health"]["Status"] == "unhealthy", "the container becomes unhealthy")
    assert inspect(shoald, "hc")["State"]["Health"]["Log"][-1]["Output"] == "Health check exceeded timeout (100ms)"


@pytest.mark.cgroup_v2
def test_timed_out_health_check_leaves_no_child_running(shoald: Daemon) -> None:
    check = ["--health-cmd", "test -e /probed || { touch /probed; sleep 4321; true; }"]
    shoald.docker("run", "-d", "--name", "hc", *check, "--health-interval", "100ms", "--health-timeout", "1s", *SLEEP)
    until(lambda: inspect(shoald, "hc")["State"]["Health"]["Status"] == "healthy", "a later probe succeeds")
    until(lambda: "sleep 4321" not in shoald.docker("top", "hc"), "the first probe's child is killed")


def test_cidfile_contains_container_id(shoald: Daemon, tmp_path: Path) -> None:
    file = tmp_path / "id"
    shoald.docker("run", "-d", "--cidfile", str(file), "--name", "noted", *SLEEP)
    assert inspect(shoald, "noted")["Id"] == file.read_text()
    assert inspect(shoald, "noted")["HostConfig"]["ContainerIDFile"] == str(file)


def test_container_id_appears_in_docker_compatible_paths(shoald: Daemon) -> None:
    shoald.docker(
        "run", "-d", "--name", "seen", "--cgroupns", "private", "busybox", "sh", "-c", "echo written >/x; sleep 1000"
    )
    details = inspect(shoald, "seen")
    assert f"/docker/{details['Id']}\n" in Path(f"/proc/{details['State']['Pid']}/cgroup").read_text()
    assert f"/containers/{details['Id']}/hostname /etc/hostname" in shoald.docker(
        "exec", "seen", "cat", "/proc/1/mountinfo"
    )
    info = shoald.call_api("/info")
    root, driver = Path(info["DockerRootDir"]), info["Driver"]
    layer = (root / "image" / driver / "layerdb" / "mounts" / details["Id"] / "mount-id").read_text()
    until(lambda: (root / driver / layer / "diff" / "x").exists(), "the file appears in the writable layer")
    assert not (root / driver / layer / "diff").is_symlink(), (
        "cAdvisor measures this directory and does not follow symlinks"
    )


def test_very_low_nofile_ulimit_works(shoald: Daemon) -> None:
    """The limit is lower than what the runtime itself needs."""
    count = ("sh", "-c", "ulimit -n; ulimit -Hn")
    assert shoald.docker("run", "--rm", "--ulimit", "nofile=10", "busybox", *count).split() == ["10", "10"]
    shoald.docker("run", "-d", "--name", "few", "--ulimit", "nofile=5:40", *SLEEP)
    assert (
        shoald.docker("exec", "few", "sh", "-c", "until [ $(ulimit -n) = 5 ]; do :; done; ulimit -Hn").strip() == "40"
    )


@pytest.mark.cgroup_v2
def test_resource_limits_are_applied_and_updated(shoald: Daemon) -> None:
    flags = [
        "--memory",
        "64m",
        "--cpu-shares",
        "512",
        "--cpus",
        "0.5",
        "--pids-limit",
        "50",
        "--ulimit",
        "nofile=100:200",
    ]
    shoald.docker("run", "-d", "--name", "lim", *flags, *SLEEP)
    host = inspect(shoald, "lim")["HostConfig"]
    assert (host["Memory"], host["MemorySwap"], host["NanoCpus"], host["PidsLimit"]) == (
        64 << 20,
        128 << 20,
        500_000_000,
        50,
    )
    assert shoald.docker("exec", "lim", "sh", "-c", "ulimit -n").strip() == "100"
    stats = shoald.call_api("/containers/lim/stats?stream=false")
    assert (stats["memory_stats"]["limit"], stats["pids_stats"]["limit"]) == (64 << 20, 50)
    shoald.docker("update", "--memory", "128m", "--memory-swap", "256m", "--pids-limit", "-1", "lim")
    stats = shoald.call_api("/containers/lim/stats?stream=false")
    assert stats["memory_stats"]["limit"] == 128 << 20
    assert inspect(shoald, "lim")["HostConfig"]["Memory"] == 128 << 20
    # Clients may send unchanged fields back in an update.
    body = {"PidsLimit": 0, "Ulimits": [{"Name": "nofile", "Soft": 90, "Hard": 90}], "Devices": host["Devices"]}
    assert shoald.status("/containers/lim/update", body=body) == 200
    assert inspect(shoald, "lim")["HostConfig"]["PidsLimit"] == 0


@pytest.mark.cgroup_v2
def test_update_removes_cpu_and_pids_limits(shoald: Daemon) -> None:
    shoald.docker("run", "-d", "--name", "quota", "--cpu-quota", "-1", *SLEEP)
    shoald.docker("update", "--cpu-quota", "50000", "--pids-limit", "20", "quota")
    shoald.docker("update", "--cpu-quota", "-1", "--pids-limit", "-1", "quota")
    group = Cgroup(
        f"{DaemonSettings(root=shoald.root, state=shoald.state).cgroup_root}/{inspect(shoald, 'quota')['Id']}"
    )
    file, unlimited = ("cpu.max", "max") if group.hierarchies.version == 2 else ("cpu.cfs_quota_us", "-1")
    assert (group.controller_dir("cpu") / file).read_text().split()[0] == unlimited
    assert (group.controller_dir("pids") / "pids.max").read_text() == "max\n"


@pytest.mark.cgroup_v2
def test_update_removes_device_io_limits(shoald: Daemon) -> None:
    disk = next((device for name in os.listdir("/sys/block") if (device := Path("/dev", name)).is_block_device()), None)
    if disk is None:
        pytest.skip("this host has no block device in /dev")
    shoald.docker("run", "-d", "--name", "slow", "--device-read-bps", f"{disk}:1mb", *SLEEP)
    group = Cgroup(
        f"{DaemonSettings(root=shoald.root, state=shoald.state).cgroup_root}/{inspect(shoald, 'slow')['Id']}"
    )
    file, controller = (
        ("io.max", "io") if group.hierarchies.version == 2 else ("blkio.throttle.read_bps_device", "blkio")
    )
    limits = group.controller_dir(controller) / file
    assert "1048576" in limits.read_text()

    for path, body in [
        ("/v1.54/containers/slow/update", {"BlkioDeviceReadBps": []}),
        ("/containers/slow/update", {}),
        ("/containers/slow/update", {"Memory": 64 << 20}),
    ]:
        assert shoald.status(path, body=body) == 200
        assert "1048576" in limits.read_text()
    assert shoald.status("/containers/slow/update", body={"BlkioDeviceReadBps": []}) == 200
    assert inspect(shoald, "slow")["HostConfig"]["BlkioDeviceReadBps"] == []
    assert limits.read_text() == ""


@pytest.mark.cgroup_v2
def test_ulimit_above_host_maximum_is_clamped_with_a_warning(shoald: Daemon) -> None:
    created = json.loads(
        shoald.curl(
            "/containers/create", "-X", "POST", "-H", "Content-Type: application/json", "-d",
            json.dumps({
                "Image": "busybox", "Cmd": ["sh", "-c", "ulimit -Hn"],
                "HostConfig": {"Ulimits": [{"Name": "nofile", "Soft": 100, "Hard": 10**9}]},
            }),
        )
    )  # fmt: skip
    shoald.docker("start", "-a", created["Id"])
    if created["Warnings"]:
        assert "nofile" in created["Warnings"][0]


def test_security_options(shoald: Daemon) -> None:
    caps = "grep CapEff /proc/self/status | cut -f2"
    assert run(shoald, "busybox", "sh", "-c", caps) == "00000000a80425fb"
    assert run(shoald, "--cap-drop", "all", "--cap-add", "chown", "busybox", "sh", "-c", caps) == "0000000000000001"
    assert run(shoald, "--user", "1000:1000", "busybox", "sh", "-c", caps) == "0000000000000000"
    status = "grep -E 'NoNewPrivs|Seccomp:' /proc/self/status | cut -f2"
    assert run(shoald, "busybox", "sh", "-c", status).split() == ["0", "2"]
    hardened = [
        "--security-opt",
        "no-new-privileges",
        "--security-opt",
        "seccomp=unconfined",
        "--security-opt",
        "label=disable",
    ]
    assert run(shoald, *hardened, "busybox", "sh", "-c", status).split() == ["1", "0"]
    assert (
        "Read-only file system" in shoald.docker_result("run", "--rm", "--read-only", "busybox", "touch", "/x").stderr
    )
    hidden = "grep -c ' /sys/firmware ' /proc/mounts || true"
    assert run(shoald, "busybox", "sh", "-c", hidden) == "1"
    assert run(shoald, "--privileged", "busybox", "sh", "-c", hidden) == "0"
    assert run(shoald, "--privileged", "busybox", "sh", "-c", status).split() == ["0", "0"]


def test_file_capabilities_work_with_no_new_privileges(shoald: Daemon) -> None:
    shoald.docker("run", "-d", "--name", "nnp", "--user", "1000", "--security-opt", "no-new-privileges", *SLEEP)
    root = Path(f"/proc/{inspect(shoald, 'nnp')['State']['Pid']}/root")
    shutil.copy(root / "bin/busybox", root / "grep")
    net_raw, effective = 1 << 13, 0x02000001
    os.setxattr(root / "grep", "security.capability", struct.pack("<5I", effective, net_raw, 0, 0, 0))
    output = shoald.docker("exec", "nnp", "/grep", "CapEff", "/proc/self/status")
    assert output.split() == ["CapEff:", f"{net_raw:016x}"]


def test_custom_seccomp_profile_is_enforced(shoald: Daemon, tmp_path: Path) -> None:
    profile = tmp_path / "profile.json"
    rules = [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 1}]
    profile.write_text(json.dumps({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": rules}))
    result = shoald.docker_result("run", "--rm", "--security-opt", f"seccomp={profile}", "busybox", "mkdir", "/x")
    assert "Operation not permitted" in result.stderr


def test_default_seccomp_profile_denies_obsolete_socket_families(shoald: Daemon) -> None:
    script = "from socket import *; socket(AF_INET); socketpair(); print('allowed'); socket(AF_APPLETALK, SOCK_DGRAM)"
    command = ("chroot", "/host", "/usr/bin/python3", "-c", script)
    result = shoald.docker_result("run", "--rm", "-v", "/:/host:ro", "busybox", *command)
    assert result.stdout == "allowed\n"
    assert "Operation not permitted" in result.stderr


def test_users_and_groups(shoald: Daemon) -> None:
    assert run(shoald, "--user", "daemon", "busybox", "id") == "uid=1(daemon) gid=1(daemon) groups=1(daemon)"
    assert run(shoald, "--user", "5:6", "--group-add", "users", "busybox", "id", "-G") == "6 100"
    home = ("sh", "-c", "echo $HOME")
    assert run(shoald, "busybox", *home) == "/root"
    shoald.docker("run", "-d", "--name", "nobodys", "--user", "1000:1000", *SLEEP)
    assert run(shoald, "--user", "1000:1000", "busybox", *home) == "/"
    assert shoald.docker("exec", "nobodys", *home) == "/\n"
    assert shoald.docker("exec", "--user", "0", "-e", "HOME=", "nobodys", *home) == "/root\n"
    result = shoald.docker_result("run", "--rm", "--user", "ghost", "busybox", "true")
    assert "unable to find user ghost: no matching entries in passwd file" in result.stderr


def test_inspect_shows_masked_and_readonly_paths(shoald: Daemon) -> None:
    shoald.docker("create", "--name", "plain", "busybox")
    shoald.docker("create", "--name", "free", "--privileged", "busybox")
    plain, free = (inspect(shoald, name)["HostConfig"] for name in ("plain", "free"))
    assert "/proc/kcore" in plain["MaskedPaths"]
    assert "/proc/sys" in plain["ReadonlyPaths"]
    assert (free["MaskedPaths"], free["ReadonlyPaths"]) == (None, None)
    shoald.docker("rm", "plain", "free")


def test_mounts(shoald: Daemon, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("host")
    assert run(shoald, "-v", f"{tmp_path}:/in:ro", "busybox", "cat", "/in/file") == "host"
    result = shoald.docker_result("run", "--rm", "-v", f"{tmp_path}:/in:ro", "busybox", "touch", "/in/x")
    assert "Read-only file system" in result.stderr
    run(shoald, "-v", f"{tmp_path}/made/here:/in", "busybox", "touch", "/in/x")
    assert (tmp_path / "made" / "here" / "x").exists()
    result = shoald.docker_result("run", "--rm", "--mount", f"type=bind,src={tmp_path}/none,dst=/in", "busybox", "true")
    assert "bind source path does not exist" in result.stderr
    sized = run(shoald, "--tmpfs", "/t:size=1m,exec", "busybox", "sh", "-c", "grep ' /t ' /proc/mounts")
    assert "size=1024k" in sized
    assert "noexec" not in sized
    assert "size=65536k" in run(shoald, "busybox", "grep", "/dev/shm", "/proc/mounts")
    assert "size=1024k" in run(shoald, "--shm-size", "1m", "busybox", "grep", "/dev/shm", "/proc/mounts")


@requires_docker_23
def test_volumes_are_populated_from_image_and_shared(shoald: Daemon) -> None:
    assert "passwd" in run(shoald, "-v", "etc:/etc", "busybox", "ls", "/etc")
    assert run(shoald, "-v", "empty:/etc:nocopy", "busybox", "sh", "-c", "ls /etc | grep passwd || true") == ""
    shoald.docker("run", "-d", "--name", "donor", "-v", "etc:/data", *SLEEP)
    assert "passwd" in run(shoald, "--volumes-from", "donor:ro", "busybox", "ls", "/data")
    assert "is in use" in shoald.docker_result("volume", "rm", "etc").stderr
    sub = "type=volume,src=etc,dst=/x,volume-subpath=passwd"
    assert "root" in run(shoald, "--mount", sub, "busybox", "cat", "/x")
    run(shoald, "-v", "etc:/e", "busybox", "ln", "-s", "/etc", "/e/out")
    result = shoald.docker_result(
        "run", "--rm", "--mount", "type=volume,src=etc,dst=/x,volume-subpath=out", "busybox", "true"
    )
    assert result.returncode == 125
    shoald.docker("rm", "-f", "donor")
    shoald.docker("volume", "rm", "etc", "empty")


def test_namespaces(shoald: Daemon) -> None:
    shoald.docker("run", "-d", "--name", "one", "--ipc", "shareable", "--hostname", "first", *SLEEP)
    assert run(shoald, "--pid", "container:one", "busybox", "ps", "-o", "args").splitlines()[1] == "sleep 1000"
    assert run(shoald, "--network", "container:one", "busybox", "hostname") == "first"
    shoald.docker("exec", "one", "touch", "/dev/shm/shared")
    assert run(shoald, "--ipc", "container:one", "busybox", "ls", "/dev/shm") == "shared"
    shoald.docker("create", "--name", "two", "--ipc", "container:one", "--pid", "container:one", "busybox")
    owner = "container:" + shoald.call_api("/containers/one/json")["Id"]
    joined = shoald.call_api("/containers/two/json")["HostConfig"]
    assert (joined["IpcMode"], joined["PidMode"]) == (owner, owner)
    assert int(run(shoald, "--pid", "host", "busybox", "sh", "-c", "ls -d /proc/[0-9]* | wc -l")) > 5
    host_flags = [word for kind in ("uts", "pid", "ipc", "network", "userns") for word in (f"--{kind}", "host")]
    assert run(shoald, *host_flags, "busybox", "hostname") == platform.node()
    assert shoald.address in run(shoald, "--network", "host", "busybox", "ip", "addr")
    result = shoald.docker_result("run", "--rm", "--ipc", "container:nope", "busybox", "true")
    assert "No such container: nope" in result.stderr


def test_exec_variable_without_a_value_is_unset(shoald: Daemon) -> None:
    shoald.docker("run", "-d", "--name", "one", "-e", "SET_AT_START=1", *SLEEP)
    lines = shoald.docker("exec", "-e", "SET_AT_START", "-e", "NEVER_SET", "-e", "EMPTY=", "one", "env").splitlines()
    assert [line for line in lines if line.startswith(("SET_AT_START", "NEVER_SET", "EMPTY"))] == ["EMPTY="]


def test_sysctls_init_and_devices(shoald: Daemon) -> None:
    assert run(shoald, "--sysctl", "net.ipv4.ip_forward=1", "busybox", "cat", "/proc/sys/net/ipv4/ip_forward") == "1"
    assert run(shoald, "--init", "busybox", "cat", "/proc/1/comm") == "docker-init"
    assert (
        run(shoald, "--device", "/dev/null:/dev/zilch:r", "busybox", "sh", "-c", "test -c /dev/zilch && echo yes")
        == "yes"
    )
    result = shoald.docker_result("run", "--rm", "--device", "/dev/nonesuch", "busybox", "true")
    assert "no such file or directory" in result.stderr


def test_exposed_ports_are_shown(shoald: Daemon) -> None:
    shoald.docker("run", "-d", "--name", "ex", "--expose", "8080", "-p", "127.0.0.1::81", *SLEEP)
    ports = inspect(shoald, "ex")["NetworkSettings"]["Ports"]
    assert ports["8080/tcp"] is None
    assert ports["81/tcp"][0]["HostIp"] == "127.0.0.1"
    assert "8080/tcp" in shoald.docker("ps", "--format", "{{.Ports}}").strip().split(", ")


def test_cdi_device_is_injected(shoald: Daemon, tmp_path: Path) -> None:
    nodes = [{"path": "/dev/lens", "hostPath": "/dev/zero"}, {"path": "/dev/shutter", "type": "p"}]
    edits = {"env": ["LENS=wide"], "deviceNodes": nodes, "additionalGids": [44]}
    file = {"cdiVersion": "0.6.0", "kind": "vendor.com/camera", "devices": [{"name": "front", "containerEdits": edits}]}
    (tmp_path / "camera.json").write_text(json.dumps(file))
    flags = shoald.flags
    try:
        shoald.kill()
        shoald.flags = (*flags, "--cdi-spec-dirs", str(tmp_path))
        shoald.start()
        script = "echo $LENS; head -c 3 /dev/lens | wc -c; stat -c %U:%F /dev/shutter; id -G"
        output = run(shoald, "--user", "1000", "--device", "vendor.com/camera=front", "busybox", "sh", "-c", script)
        assert output.splitlines() == ["wide", "3", "UNKNOWN:fifo", "0 44"]
        assert shoald.call_api("/info")["DiscoveredDevices"] == [{"Source": "cdi", "ID": "vendor.com/camera=front"}]
        missing = shoald.docker_result("run", "--rm", "--device", "vendor.com/camera=back", "busybox", "true")
        assert "unresolvable CDI devices vendor.com/camera=back" in missing.stderr
    finally:
        shoald.kill()
        shoald.flags = flags
        shoald.start()


def test_container_runs_with_non_default_runtime(shoald: Daemon) -> None:
    """Its containers support the normal lifecycle, including across a daemon crash."""
    runtimes = shoald.call_api("/info")["Runtimes"]
    runtime = next((name for name in runtimes if name != "crun"), None)
    if runtime is None:
        pytest.skip("this host has only one runtime")
    shoald.docker("run", "-d", "--name", "other", "--runtime", runtime, *SLEEP)
    details = inspect(shoald, "other")
    assert details["HostConfig"]["Runtime"] == runtime
    if runtime == "runc":
        assert (shoald.state / "runtime" / details["Id"] / "state.json").exists()  # runc's state file
    shoald.kill()
    shoald.start()
    for action in ("pause", "unpause"):
        shoald.docker(action, "other")
    assert shoald.docker("exec", "other", "echo", "hello") == "hello\n"
    shoald.docker("restart", "-t", "0", "other")
    refused = shoald.docker_result("run", "--rm", "--runtime", "nope", "busybox", "true")
    assert f"available runtimes are {', '.join(runtimes)}" in refused.stderr


def test_list_filters(shoald: Daemon) -> None:
    shoald.docker("run", "-d", "--name", "aa", "--label", "x=1", "-p", "127.0.0.1::80", "-v", "vol:/v", *SLEEP)
    shoald.docker("create", "--name", "bb", "--expose", "90", *SLEEP)
    shoald.docker_result("run", "--name", "cc", "busybox", "sh", "-c", "exit 4")

    def listed(*filters: str) -> set[str]:
        flags = [word for text in filters for word in ("--filter", text)]
        return set(shoald.docker("ps", "-a", "--format", "{{.Names}}", *flags).split())

    assert listed() == {"aa", "bb", "cc"}
    assert listed("status=running") == {"aa"}
    assert listed("exited=4") == {"cc"}
    assert listed("label=x") == listed("label=x=1") == listed("volume=vol") == listed("volume=/v") == {"aa"}
    port = shoald.docker("port", "aa", "80").strip().rpartition(":")[2]
    assert listed(f"publish={port}") == listed(f"publish={port}-{port}/tcp") == {"aa"}
    assert listed("publish=80") == set()  # 80 is the container port
    assert listed("expose=90/tcp") == {"bb"}
    assert listed("expose=90/tcp", f"publish={port}") == {"aa", "bb"}
    assert listed("before=bb") == {"aa"}
    assert listed("since=bb") == {"cc"}
    assert listed("ancestor=busybox", "name=^/?b") == {"bb"}
    assert listed("network=bridge") == {"aa", "bb", "cc"}
    assert listed("is-task=true") == set()
    assert listed("health=none") == {"aa", "bb", "cc"}
    assert shoald.docker("ps", "-n", "1", "--format", "{{.Names}}").split() == ["cc"]
    assert "invalid filter" in shoald.docker_result("ps", "--filter", "nope=1").stderr
    shoald.docker("container", "prune", "-f")
    assert listed() == {"aa"}
    shoald.docker("rm", "-f", "aa")
    shoald.docker("volume", "rm", "vol")


def test_ancestor_filter_matches_image_and_its_descendants(shoald: Daemon) -> None:
    """Images with identical layers are not ancestors of each other."""
    for name, base in (("one", "busybox"), ("two", "busybox"), ("three", "two")):
        shoald.shoal("build", "-t", name, "-", stdin=f"FROM {base}\nENV NAME={name}\n")
        shoald.docker("create", "--name", name, name)
    for image, expected in (("one", {"one"}), ("two", {"two", "three"}), ("busybox", {"one", "two", "three"})):
        assert set(shoald.docker("ps", "-a", "-f", f"ancestor={image}", "--format", "{{.Names}}").split()) == expected
    shoald.docker("rmi", "-f", "one", "two", "three")


@pytest.mark.parametrize(
    "host",
    [
        {"Links": ["a:b"]}, {"Isolation": "hyperv"}, {"StorageOpt": {"size": "1g"}}, {"UsernsMode": "private"},
        {"Runtime": "nope"}, {"CpuCount": 1}, {"KernelMemory": 1 << 30}, {"Memory": 100},
        {"DeviceRequests": [{"Driver": "nvidia", "Count": -1}]}, {"CapAdd": ["NOPE"]}, {"SecurityOpt": ["nope=1"]},
        {"LogConfig": {"Type": "splunk"}}, {"PidMode": "odd"}, {"Binds": ["relative/x:/y"]}, {"Binds": ["/a:/"]},
        {"Binds": ["/a:/b", "/c:/b"]}, {"RestartPolicy": {"Name": "sometimes"}}, {"Memory": "much"},
        {"PortBindings": {"80/icmp": [{"HostPort": "1"}]}}, {"PortBindings": {"99999/tcp": []}}, {"Tmpfs": {"/x": "loop"}},
        {"OomScoreAdj": 5000}, {"Sysctls": {"vm.swappiness": "1"}}, {"CpuShares": 10**9}, {"CpusetCpus": "a"},
        {"Mounts": [{"Type": "npipe", "Target": "/x"}]}, {"VolumesFrom": ["nosuch"]}, {"PidMode": "container:nosuch"},
        {"Annotations": {"": "x"}},
    ],
)  # fmt: skip
def test_invalid_or_unsupported_host_config_is_rejected(shoald: Daemon, host: dict[str, Any]) -> None:
    body = {"Image": "busybox", "HostConfig": host}
    assert shoald.status("/containers/create", body=body) == 400
    assert shoald.call_api("/containers/json", all="1") == []


def test_docker_py_drives_a_container(shoald: Daemon) -> None:
    client = shoald.client()
    try:
        container = client.containers.run(
            "busybox", ["sh", "-c", "echo hello; sleep 1000"], detach=True, name="py", mem_limit="32m"
        )
        until(lambda: container.logs() == b"hello\n", "the container has logged hello")
        container.reload()
        assert (container.status, container.attrs["HostConfig"]["Memory"]) == ("running", 32 << 20)
        container.update(mem_limit="64m", memswap_limit="128m")
        container.stop(timeout=0)
        assert container.wait()["StatusCode"] == 137
        container.remove()
        assert client.containers.list(all=True) == []
    finally:
        client.close()


@pytest.mark.cgroup_v2
def test_container_resources_are_released_before_die_event(shoald: Daemon) -> None:
    """After `die`, clients expect to remove the container and its network, and to reuse its port."""
    client = shoald.client()
    network = client.networks.create("held")
    options = {"network": "held", "ports": {"80/tcp": ("127.0.0.1", 18080)}, "detach": True}
    events = client.events(decode=True, filters={"type": "container", "event": "die"})
    try:
        for _ in range(4):
            container = client.containers.run("busybox", "true", **options)
            assert next(events)["Actor"]["ID"] == container.id
            container.remove()
        network.remove()
    finally:
        events.close()
        client.close()


def test_a_removal_without_v_keeps_anonymous_volumes(shoald: Daemon) -> None:
    shoald.docker("create", "--name", "one", "-v", "/data", *SLEEP)
    volume = inspect(shoald, "one")["Mounts"][0]["Name"]
    shoald.docker("rm", "one")
    assert shoald.docker("volume", "ls", "-q").split() == [volume]
    shoald.docker("volume", "rm", volume)


def test_network_connect_applies_immediately_or_on_next_start(shoald: Daemon) -> None:
    shoald.docker("network", "create", "side")
    shoald.docker("create", "--name", "one", *SLEEP)
    shoald.docker("network", "connect", "side", "one")
    shoald.docker("network", "connect", "--alias", "uno", "side", "one")  # the later call wins
    shoald.docker("start", "one")
    endpoints = inspect(shoald, "one")["NetworkSettings"]["Networks"]
    assert set(endpoints) == {"bridge", "side"}
    assert endpoints["side"]["IPAddress"]
    assert "uno" in endpoints["side"]["Aliases"]
    shoald.docker("network", "disconnect", "side", "one")
    assert set(inspect(shoald, "one")["NetworkSettings"]["Networks"]) == {"bridge"}
    shoald.docker("network", "connect", "side", "one")
    assert shoald.docker("exec", "one", "ls", "/sys/class/net").split() == ["eth0", "eth1", "lo"]
    duplicate = shoald.docker_result("network", "connect", "side", "one")
    assert "already exists in network side" in duplicate.stderr
    shoald.docker("rm", "-f", "one")
    shoald.docker("network", "rm", "side")
