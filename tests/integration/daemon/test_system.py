"""Tests the system endpoints from a client's perspective: ping, version, info, events and disk usage."""

import json
import os
import platform
import re
import subprocess
import time
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from examples.lab.processes import load_factor
from tests.harness.daemon import Daemon
from tests.harness.wait import until


@pytest.fixture(scope="module", autouse=True)
def wait_for_startup(shoald: Daemon) -> None:
    """Wait until the node has joined its own cluster, so that no test sees the events of the startup."""
    until(lambda: '"br-' in shoald.snapshot().nft, "the worker has set up the ingress network")
    until(lambda: [node["Status"]["State"] for node in shoald.call_api("/nodes")] == ["ready"], "the node is ready")


@pytest.mark.parametrize("options", [(), ("--head",)])
def test_ping_returns_version_negotiation_headers(shoald: Daemon, options: tuple[str, ...]) -> None:
    head, _, body = shoald.curl("/_ping", "--include", *options).partition("\n\n")
    headers = dict(line.lower().split(": ", 1) for line in head.splitlines()[1:])
    assert head.startswith("HTTP/1.1 200")
    assert (headers["api-version"], headers["ostype"]) == ("1.56", "linux")
    assert headers["docker-experimental"] == "false"
    assert headers["builder-version"] == "2"
    assert headers["swarm"] == "active/manager"
    assert "no-cache" in headers["cache-control"]
    assert body == ("" if options else "OK")


def docker_with_api_version(version: str, shoald: Daemon, *args: str) -> str:
    env = {**os.environ, "DOCKER_API_VERSION": version}
    result = subprocess.run(
        ["docker", "-H", shoald.url, *args], capture_output=True, text=True, env=env, timeout=60, check=False
    )
    assert (result.returncode, result.stderr) == (0, ""), result
    return result.stdout


@pytest.mark.parametrize("version", ["1.24", "1.30", "1.40", "1.43", "1.51"])
def test_older_clients_are_served(shoald: Daemon, version: str) -> None:
    docker = partial(docker_with_api_version, version, shoald)
    assert docker("version", "--format", "{{.Client.APIVersion}} {{.Server.APIVersion}}") == f"{version} 1.56\n"
    assert docker("run", "--name", "old", "busybox", "echo", "hello") == "hello\n"
    assert docker("rm", "-f", "old") == "old\n"
    for args in (("ps", "-a"), ("images",), ("volume", "ls"), ("network", "ls"), ("info",), ("node", "ls")):
        assert docker(*args)
    docker("service", "ls")


@pytest.mark.parametrize("version", ["1.30", "1.51"])
def test_disk_usage_secrets_and_configs_work_for_newer_clients(shoald: Daemon, version: str) -> None:
    assert docker_with_api_version(version, shoald, "system", "df", "-v")
    for kind in ("secret", "config"):
        docker_with_api_version(version, shoald, kind, "ls")


def test_client_below_minimum_api_version_is_rejected(shoald: Daemon) -> None:
    env = {**os.environ, "DOCKER_API_VERSION": "1.23"}
    result = subprocess.run(
        ["docker", "-H", shoald.url, "ps"], capture_output=True, text=True, env=env, timeout=60, check=False
    )
    assert result.returncode == 1
    assert "client version 1.23 is too old. Minimum supported API version is 1.24" in result.stderr


def test_info_describes_this_machine(shoald: Daemon) -> None:
    container = shoald.docker("run", "-d", "busybox", "sleep", "1000").strip()
    info = json.loads(shoald.curl("/info"))
    result = shoald.docker_result("info")
    shoald.remove_containers(container)
    assert (result.returncode, result.stderr) == (0, "")
    assert "WARNING" not in result.stdout
    assert "<nil>" not in result.stdout
    assert not [line for line in result.stdout.splitlines() if line.endswith(" version: ")]
    assert (info["Containers"], info["ContainersRunning"], info["ContainersPaused"], info["Images"]) == (1, 1, 0, 1)
    assert (info["NCPU"], info["KernelVersion"], info["Name"]) == (os.cpu_count(), platform.release(), platform.node())
    assert f"MemTotal: {info['MemTotal'] // 1024} kB" in re.sub(" +", " ", Path("/proc/meminfo").read_text())
    assert (info["Driver"], info["DockerRootDir"]) == ("overlay2", str(shoald.root))
    assert info["DriverStatus"] == [["Backing Filesystem", "tmpfs"]]
    assert (info["Swarm"]["LocalNodeState"], info["Swarm"]["ControlAvailable"]) == ("active", True)
    assert info["ID"] == info["Swarm"]["NodeID"] == json.loads(shoald.curl("/nodes"))[0]["ID"]


@pytest.fixture(scope="module")
def history(shoald: Daemon) -> tuple[int, int]:
    """Create and remove one object of each kind, and return the start and end times in nanoseconds."""
    since = time.time_ns()
    shoald.docker("network", "create", "net")
    shoald.docker("volume", "create", "vol")
    shoald.docker("tag", "busybox", "other")
    shoald.docker("create", "--name", "one", "--label", "tier=web", "--label", "x", "busybox", "sleep", "1000")
    shoald.docker("run", "-d", "--name", "two", "--network", "net", "other", "sleep", "1000")
    shoald.docker("exec", "two", "true")
    shoald.remove_containers("one", "two")
    shoald.docker("volume", "rm", "vol")
    shoald.docker("network", "rm", "net")
    shoald.docker("rmi", "other")
    shoald.docker("secret", "create", "sec", "-", stdin="x")
    shoald.docker("secret", "rm", "sec")
    until(
        lambda: "secret remove" in shoald.docker("events", "--since", "1m", "--until", "0s"),
        "the last event",
        every=0.2,
    )
    return since, time.time_ns()


def format_unix_time(nanoseconds: int) -> str:
    """Format a time exactly. A float would round it to 238 ns."""
    seconds, fraction = divmod(nanoseconds, 10**9)
    return f"{seconds}.{fraction:09}"


def fetch_events(shoald: Daemon, since: int, end: int, filters: dict[str, Any] | None = None) -> list[dict[str, Any]]:
    path = f"/events?since={format_unix_time(since)}&until={format_unix_time(end)}"
    if filters:
        path += f"&filters={quote(json.dumps(filters))}"
    return [json.loads(line) for line in shoald.curl(path).splitlines()]


@pytest.mark.parametrize(
    ("filters", "actions"),
    [
        ({"container": ["one"]}, ["create", "destroy"]),
        ({"container": ["one"], "event": ["create"]}, ["create"]),
        ({"event": ["exec_create", "exec_start"]}, ["exec_create: true", "exec_start: true"]),
        ({"type": ["volume"]}, ["create", "destroy"]),
        ({"volume": ["vol"], "event": ["destroy"]}, ["destroy"]),
        ({"type": ["network"]}, ["create", "connect", "disconnect", "destroy"]),
        ({"network": ["net"], "event": ["create"]}, ["create"]),
        ({"type": ["image"]}, ["tag", "untag"]),
        ({"image": ["other"], "type": ["container"], "event": ["create", "start", "die"]}, ["create", "start", "die"]),
        ({"label": ["tier=web"]}, ["create", "destroy"]),
        ({"label": ["tier=web", "x"]}, ["create", "destroy"]),
        ({"label": ["tier=db"]}, []),
        ({"label": {"x": True}, "event": {"create": True}}, ["create"]),
        ({"scope": ["swarm"]}, ["create", "remove"]),
        ({"secret": ["sec"]}, ["create", "remove"]),
        ({"type": ["daemon"]}, []),
        ({"type": ["container", "volume"], "event": ["create"]}, ["create", "create", "create"]),
    ],
)
def test_events_are_filtered(
    shoald: Daemon, history: tuple[int, int], filters: dict[str, Any], actions: list[str]
) -> None:
    events = fetch_events(shoald, *history, filters)
    assert [event["Action"] for event in events] == actions
    assert all(history[0] <= event["timeNano"] <= history[1] for event in events)


def test_since_and_until_bound_returned_events(shoald: Daemon, history: tuple[int, int]) -> None:
    assert fetch_events(shoald, 1, history[0] - 3600 * 10**9) == []
    everything = fetch_events(shoald, *history)
    middle = len(everything) // 2
    boundary = everything[middle]["timeNano"]
    assert fetch_events(shoald, history[0], boundary - 1) == everything[:middle]
    assert fetch_events(shoald, boundary, history[1]) == everything[middle:]


@pytest.mark.parametrize(
    ("accept", "kind", "prefix"),
    [
        ("application/json-seq", "application/json-seq", "\x1e"),
        ("text/html, application/x-ndjson;q=0.9", "application/x-ndjson", ""),
        ("application/jsonl", "application/jsonl", ""),
        ("*/*", "application/json", ""),
    ],
)
def test_event_format_follows_accept_header_and_api_version(
    shoald: Daemon, history: tuple[int, int], accept: str, kind: str, prefix: str
) -> None:
    path = "/events?since={:.9f}&until={:.9f}".format(*(moment / 1e9 for moment in history))
    head, _, body = shoald.curl(path, "--include", "-H", f"Accept: {accept}").partition("\n\n")
    assert f"Content-Type: {kind}" in head
    lines = body.rstrip("\n").split("\n")
    assert all(line.startswith(prefix + "{") for line in lines)
    for version, has_status in (("1.51", True), ("1.52", False)):
        events = [json.loads(line) for line in shoald.curl(f"/v{version}{path}").splitlines()]
        assert {("status" in event) for event in events if event["Type"] in ("container", "image")} == {has_status}


def test_build_emits_image_create_event_since_api_1_46(shoald: Daemon) -> None:
    since = time.time_ns()
    shoald.docker("build", "-t", "told", "-", stdin="FROM busybox\nLABEL told=1\n")
    image = shoald.docker("images", "-q", "--no-trunc", "told").strip()
    shoald.docker("rmi", "told")
    path = f"/events?since={since / 1e9:.9f}&until={time.time():.9f}&filters={quote(json.dumps({'type': ['image']}))}"
    for version, actions in (("1.45", ["tag"]), ("1.46", ["create", "tag"])):
        events = [json.loads(line) for line in shoald.curl(f"/v{version}{path}").splitlines()]
        assert [event["Action"] for event in events if event["Actor"]["ID"] == image][: len(actions)] == actions


def test_event_stream_stays_open_until_requested_end_time(shoald: Daemon) -> None:
    duration = 5 * load_factor()  # seconds
    end = time.time_ns() + int(duration * 10**9)
    with subprocess.Popen(
        ["curl", "-sSN", "--unix-socket", str(shoald.socket), f"http://d/events?until={end / 1e9:.9f}"],
        stdout=subprocess.PIPE,
        text=True,
    ) as stream:
        until(lambda: json.loads(shoald.curl("/info"))["NEventsListener"] == 1, "the event stream is open", timeout=4.9)
        shoald.call_api("/volumes/create", "POST", body={"Name": "heard"})
        assert stream.stdout is not None
        event = json.loads(stream.stdout.readline())
        assert (event["Type"], event["Action"], event["Actor"]["ID"]) == ("volume", "create", "heard")
        assert stream.wait(duration + 30) == 0
        assert time.time_ns() >= end
    shoald.docker("volume", "rm", "heard")


def test_inspect_shows_graph_driver_paths(shoald: Daemon) -> None:
    shoald.docker("run", "--name", "lies", "busybox", "touch", "/here")
    details = json.loads(shoald.curl("/containers/lies/json"))
    shoald.call_api("/containers/lies", "DELETE")
    assert details["GraphDriver"]["Data"]["UpperDir"].startswith(str(shoald.root))
    assert details["HostConfig"]["CgroupnsMode"] in ("host", "private")


def test_disk_usage_adds_up(shoald: Daemon) -> None:
    fill = "dd if=/dev/zero of=/big bs=1M count=3; dd if=/dev/zero of=/v/big bs=1M count=2"
    shoald.docker("run", "--name", "big", "-v", "big:/v", "busybox", "sh", "-c", fill)
    usage = json.loads(shoald.curl("/system/df"))
    (container,), (volume,), (image,) = usage["Containers"], usage["Volumes"], usage["Images"]
    assert 3 << 20 <= container["SizeRw"] < 4 << 20
    assert container["SizeRootFs"] == container["SizeRw"] + image["Size"]
    assert 2 << 20 <= volume["UsageData"]["Size"] < 3 << 20
    assert (volume["UsageData"]["RefCount"], image["Containers"]) == (1, 1)
    assert usage["LayersSize"] == image["Size"]
    volume_usage = json.loads(shoald.curl("/system/df?type=volume"))
    assert (volume_usage["Volumes"], volume_usage["Images"], volume_usage["Containers"]) == ([volume], None, None)
    assert "unknown object type: colour" in shoald.curl("/system/df?type=colour")
    assert "3.146MB" in shoald.docker("system", "df")
    old, new, verbose = (
        json.loads(shoald.curl(path)) for path in ("/v1.51/system/df", "/v1.53/system/df", "/v1.52/system/df?verbose=1")
    )
    assert set(old) == {"LayersSize", "Images", "Containers", "Volumes", "BuildCache"}
    assert set(verbose) == {"ImageUsage", "ContainerUsage", "VolumeUsage", "BuildCacheUsage"}
    assert set(new) == set(old) | set(verbose)  # docker-py uses the newest version but reads the old fields
    total = {"ActiveCount": 0, "TotalCount": 1, "TotalSize": container["SizeRw"], "Reclaimable": container["SizeRw"]}
    assert new["ContainerUsage"] == total
    assert new["ImageUsage"] == {"ActiveCount": 1, "TotalCount": 1, "TotalSize": image["Size"], "Reclaimable": 0}
    assert verbose["VolumeUsage"]["Items"] == [volume]
    shoald.docker("rm", "-v", "big")
    shoald.docker("volume", "rm", "big")
