"""Tests the RUN instruction: mounts, secrets, networks, limits, and cleanup after an interrupted build."""

import base64
import json
import os
import select
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from examples.lab.processes import load_factor
from tests.harness.builds import BuildClient
from tests.harness.daemon import Daemon
from tests.harness.images import layer
from tests.harness.machine import Snapshot
from tests.harness.wait import until


@pytest.fixture(scope="module")
def builds(shoald: Daemon) -> Iterator[BuildClient]:
    until(lambda: '"br-' in shoald.snapshot().nft, "the rules of the ingress network exist")
    client = BuildClient(shoald)
    yield client
    client.close()


def test_cache_mounts_persist_and_stay_out_of_the_image(builds: BuildClient) -> None:
    text = (
        "FROM busybox\nARG n\nRUN --mount=type=cache,id=pkg,target=/cache,mode=0750,uid=7 "
        "echo $n >> /cache/f; cp /cache/f /seen; stat -c '%a %u' /cache >> /seen\n"
    )
    builds.build(text, buildargs={"n": "1"})
    built = builds.build(text, buildargs={"n": "2"})
    assert builds.run(built, "cat /seen; ls -d /cache 2>&1 || true").split("\n")[:3] == ["1", "2", "750 7"]
    assert "No such file" in builds.run(built, "ls -d /cache 2>&1 || true")
    row = next(row for row in builds.cache() if row["Type"] == "exec.cachemount")
    assert row["Description"] == "cached mount pkg"


def test_bind_mounts_of_context_stage_and_image(builds: BuildClient) -> None:
    built = builds.build(
        """FROM busybox AS other
RUN mkdir /o && echo stage > /o/f
FROM busybox
RUN --mount=target=/ctx,source=d --mount=from=other,source=/o,target=/st,rw --mount=from=busybox,source=/etc/passwd,target=/pw \\
 cat /ctx/f /st/f > /all && echo changed > /st/f && wc -l < /pw >> /all && ! touch /ctx/no 2>/dev/null
RUN --mount=from=other,source=/o,target=/st cat /st/f >> /all
""",
        {"d": None, "d/f": b"context\n"},
    )
    assert builds.run(built, "cat /all; ls -d /ctx /st /pw 2>/dev/null; true") == "context\nstage\n3\nstage\n"


def test_bind_mount_cannot_escape_the_context(builds: BuildClient) -> None:
    detail = builds.build_error("FROM busybox\nRUN --mount=source=esc/shadow,target=/x cat /x\n", {"esc": "/etc"})
    assert "not found" in detail["message"]


def test_tmpfs_mounts(builds: BuildClient) -> None:
    built = builds.build(
        "FROM busybox\nRUN --mount=type=tmpfs,target=/t,size=1m df -k /t | tail -1 > /df && echo x > /t/x\n"
    )
    assert builds.run(built, "cat /df; ls /t 2>&1 || true").split()[:2] == ["tmpfs", "1024"]


def test_secrets_are_available_to_run_but_never_stored(builds: BuildClient, shoald: Daemon) -> None:
    text = """FROM busybox
RUN --mount=type=secret,id=key cat /run/secrets/key | md5sum > /a && stat -c %a /run/secrets/key >> /a
RUN --mount=type=secret,id=key,env=KEY --mount=type=secret,id=other,target=/s,mode=0444 echo "$KEY" | md5sum >> /a; ls /s >> /a
RUN --mount=type=secret,id=missing test ! -e /run/secrets/missing
"""
    secret = "very-secret-value" * 4000
    header = base64.urlsafe_b64encode(
        json.dumps({id: base64.b64encode(secret.encode()).decode() for id in ("key", "other")}).encode()
    ).decode()
    path = shoald.directory / "secret.tar"
    path.write_bytes(layer({"Dockerfile": text.encode()}))
    command = ("-X", "POST", "--data-binary", f"@{path}", "-H", "Content-Type: application/x-tar")
    headers = shoald.directory / "headers"
    headers.write_text(f"X-Shoal-Build-Secrets: {header}\n")
    response = shoald.curl("/build?t=secret:1", *command, "-H", f"@{headers}")
    assert "Successfully tagged secret:1" in response, response
    assert (
        shoald.docker(
            "run", "--rm", "--network=none", "secret:1", "sh", "-c", "cat /a; ls /run/secrets /s 2>&1; true"
        ).count("\n")
        > 3
    )
    matches = subprocess.run(
        ["grep", "-rl", secret[:100], str(shoald.root), str(shoald.state), str(shoald.log)],
        capture_output=True,
        text=True,
    )
    assert matches.stdout == ""
    rebuilt = shoald.curl("/build", *command)
    assert rebuilt.count("Using cache") == 3
    required = "FROM busybox\nRUN --mount=type=secret,id=none,required true\n"
    assert "secret none: not found" in builds.build_error(required)["message"]
    required = "FROM busybox\nRUN --mount=type=ssh,required true\n"
    assert "no SSH agent 'default'" in builds.build_error(required)["message"]


def test_run_honors_network_mode_and_extra_hosts(builds: BuildClient, shoald: Daemon) -> None:
    text = "FROM busybox\nARG n\nRUN {} ip -o addr | grep -c 'inet ' > /n; cat /etc/hosts > /h\n"
    built = builds.build(text.format(""), extra_hosts={"db": "10.9.8.7"})
    assert builds.run(built, "cat /n; grep db /h").split()[:3] == ["2", "10.9.8.7", "db"]
    none = builds.build(text.format("--network=none"))
    assert builds.run(none, "cat /n") == "1\n"
    host = builds.build(text.format(""), network_mode="host")
    assert int(builds.run(host, "cat /n")) >= 2
    assert "nonet" in builds.build_error(text.format(""), network_mode="nonet")["message"]
    assert "build" not in shoald.docker("ps", "-a", "--format", "{{.Names}}")


def test_run_honors_memory_and_shm_limits(builds: BuildClient) -> None:
    files = "/sys/fs/cgroup/memory/memory.limit_in_bytes /sys/fs/cgroup/memory.max"
    text = f"FROM busybox\nARG n\nRUN cat {files} 2>/dev/null > /m; df -k /dev/shm | tail -1 >> /m\n"
    limits = {"memory": 64 << 20, "memswap": 64 << 20}
    built = builds.build(text, container_limits=limits, shmsize=8 << 20)
    assert str(64 << 20) in builds.run(built, "cat /m")
    assert " 8192 " in builds.run(built, "cat /m")
    greedy = "FROM busybox\nRUN awk 'BEGIN { s = \"x\"; while (1) s = s s }'\n"
    assert builds.build_error(greedy, container_limits=limits)["code"] == 137


def _leftovers(shoald: Daemon) -> list[Path]:
    """Return the builder's leftover directories. Host snapshots cover everything else."""
    return [*(shoald.root / "build" / "work").iterdir(), *(shoald.state / "runtime").glob("build-*")]


def _leaked_resources(before: Snapshot, after: Snapshot) -> list[str]:
    """Return changed mounts, links and cgroups. Other differences are expected after a daemon restart."""
    return [line for line in before.differences(after) if line.startswith(("mounts:", "links:", "cgroups:"))]


SLOW_DOCKERFILE = "FROM busybox\nRUN echo $$ > /started; echo running; sleep 1000\n"


def _start_slow_build(shoald: Daemon) -> subprocess.Popen[bytes]:
    path = shoald.directory / "slow.tar"
    path.write_bytes(layer({"Dockerfile": SLOW_DOCKERFILE.encode()}))
    command = [
        "curl",
        "-sSN",
        "--unix-socket",
        str(shoald.socket),
        "-X",
        "POST",
        "--data-binary",
        f"@{path}",
        "http://d/build",
    ]
    return subprocess.Popen(command, stdout=subprocess.PIPE)


def _wait_running(client: subprocess.Popen[bytes]) -> None:
    assert client.stdout is not None
    deadline = time.monotonic() + 30 * load_factor()
    output = b""
    while b'"running' not in output:
        assert time.monotonic() < deadline, output
        if select.select([client.stdout], [], [], 1)[0]:
            chunk = os.read(client.stdout.fileno(), 4096)
            assert chunk, output
            output += chunk


def test_build_is_cleaned_up_after_client_disconnects(builds: BuildClient, shoald: Daemon) -> None:
    before = shoald.snapshot()
    client = _start_slow_build(shoald)
    _wait_running(client)
    assert _leftovers(shoald)
    client.kill()
    client.communicate()
    until(lambda: not _leftovers(shoald), "the build is cleaned up")
    until(lambda: before.differences(shoald.snapshot()) == [], "mounts, links, cgroups and processes are as before")


def test_build_is_cleaned_up_after_daemon_crash(builds: BuildClient, shoald: Daemon) -> None:
    text = "FROM busybox\nRUN echo kept > /kept\n"
    before = shoald.snapshot()
    builds.build(text)
    client = _start_slow_build(shoald)
    _wait_running(client)
    shoald.kill()
    client.communicate()
    assert _leftovers(shoald)
    shoald.start()
    until(lambda: not _leftovers(shoald), "the build is cleaned up")
    until(lambda: not _leaked_resources(before, shoald.snapshot()), "mounts, links and cgroups are as before")
    assert builds.build(text).cached == 1
