"""Tests attach, exec, logs, stats, top and resize with the Docker CLI, docker-py and plain HTTP."""

import asyncio
import hashlib
import json
import os
import pty
import select
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from examples.lab.processes import load_factor
from tests.harness import api
from tests.harness.daemon import Daemon
from tests.harness.wait import until

TICKER_SCRIPT = "i=0; while :; do i=$((i+1)); echo tick $i; sleep 0.05; done"


@pytest.fixture
def ticking(shoald: Daemon) -> Iterator[str]:
    """Run a container that writes 20 lines per second."""
    name = f"ticking-{os.urandom(3).hex()}"
    shoald.launch(name, "sh", "-c", TICKER_SCRIPT)
    until(lambda: api.request_raw(shoald.socket, f"/containers/{name}/logs?stdout=1&tail=1")[1], "the first line")
    yield name
    shoald.remove_containers(name)


def request(shoald: Daemon, path: str, *options: str, method: str = "GET") -> tuple[int, Any]:
    """Return the status and JSON body of an API call. `options` are passed to curl."""
    if options:
        body, _, status = shoald.curl(path, "-w", "\n%{http_code}", *options).rpartition("\n")
    else:
        status, body = api.request_raw(shoald.socket, path, method=method)
    return int(status), json.loads(body) if body.strip() else None


class Terminal:
    """Runs a process on its own pseudo-terminal."""

    def __init__(self, *argv: str) -> None:
        self.pid, self.fd = pty.fork()
        if self.pid == 0:
            os.execvp(argv[0], argv)
        self.output = b""

    def expect(self, text: bytes, timeout: float = 20) -> None:
        """Read until `text` appears in the new output."""
        start, deadline = len(self.output), time.monotonic() + timeout * load_factor()
        while text not in self.output[start:]:
            assert time.monotonic() < deadline, f"no {text!r} in {self.output!r}"
            if select.select([self.fd], [], [], 0.1)[0]:
                try:
                    self.output += os.read(self.fd, 4096)
                except OSError:
                    raise AssertionError(f"exited without printing {text!r}: {self.output!r}") from None

    def type(self, text: bytes) -> None:
        os.write(self.fd, text)

    def exit_code(self) -> int:
        with suppress(OSError):
            while os.read(self.fd, 4096):
                pass
        os.close(self.fd)
        return os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])


def docker_on_terminal(shoald: Daemon, *arguments: str) -> Terminal:
    return Terminal("docker", "-H", shoald.url, *arguments)


def test_run_returns_stdout_stderr_and_exit_code(shoald: Daemon) -> None:
    result = shoald.docker_result("run", "--rm", "busybox", "sh", "-c", "echo out; echo err >&2; exit 3")
    assert (result.returncode, result.stdout, result.stderr) == (3, "out\n", "err\n")


def test_run_forwards_stdin_and_eof(shoald: Daemon) -> None:
    result = shoald.docker_result("run", "--rm", "-i", "busybox", "sh", "-c", "cat; echo end", stdin="a\nb\n")
    assert result.stdout == "a\nb\nend\n"


@pytest.mark.parametrize(("command", "code"), [("nope", 127), ("/etc", 126)])
def test_run_exit_code_for_missing_or_unexecutable_command(shoald: Daemon, command: str, code: int) -> None:
    assert shoald.docker_result("run", "--rm", "busybox", command).returncode == code


def test_large_output_arrives_intact(shoald: Daemon) -> None:
    expected = hashlib.md5("".join(f"{n}\n" for n in range(1, 300001)).encode(), usedforsecurity=False).hexdigest()
    result = shoald.docker("run", "--rm", "busybox", "sh", "-c", "seq 1 300000 | md5sum; seq 1 300000")
    assert result.split()[0] == expected
    text = result.partition("\n")[2]
    assert hashlib.md5(text.encode(), usedforsecurity=False).hexdigest() == expected


def test_run_with_tty(shoald: Daemon) -> None:
    shell = docker_on_terminal(shoald, "run", "-it", "--rm", "busybox")
    shell.expect(b"# ")
    shell.type(b"tty; echo $TERM; exit 4\n")
    shell.expect(b"/dev/pts/0\r\nxterm\r\n")
    assert shell.exit_code() == 4


def test_detaching_leaves_container_running(shoald: Daemon) -> None:
    shell = docker_on_terminal(shoald, "run", "-it", "--name", "left", "busybox")
    shell.expect(b"# ")
    shell.type(b"\x10\x11")
    assert shell.exit_code() == 0
    assert shoald.docker("inspect", "-f", "{{.State.Running}}", "left").strip() == "true"
    reattached = docker_on_terminal(shoald, "attach", "--detach-keys", "ctrl-x,x", "left")
    reattached.type(b"echo it is $((1+1))\n")
    reattached.expect(b"it is 2")
    reattached.type(b"\x18x")
    reattached.exit_code()  # ignored: the Docker CLI treats detaching as an error here, unlike in `run`
    last = docker_on_terminal(shoald, "attach", "left")
    last.type(b"exit 5\n")
    last.expect(b"exit 5")
    assert last.exit_code() == 5
    shoald.call_api("/containers/left", "DELETE")


def test_start_attaches_before_the_process_runs(shoald: Daemon) -> None:
    shoald.docker("create", "--name", "first", "busybox", "echo", "early output")
    for _ in range(3):
        assert shoald.docker("start", "-a", "first") == "early output\n"
    shoald.call_api("/containers/first", "DELETE")


def test_attach_rejects_paused_container(shoald: Daemon, ticking: str) -> None:
    shoald.docker("pause", ticking)
    status, response = request(shoald, f"/containers/{ticking}/attach?stream=1&stdout=1", method="POST")
    assert (status, "unpause the container before attach" in response["message"]) == (409, True)
    shoald.docker("unpause", ticking)


async def test_attach_over_a_web_socket(shoald: Daemon) -> None:
    await asyncio.to_thread(shoald.docker, "run", "-di", "--name", "socket", "busybox", "cat")
    connector = aiohttp.UnixConnector(str(shoald.socket))
    async with aiohttp.ClientSession(connector=connector) as session:
        url = "http://d/v1.44/containers/socket/attach/ws?stream=1&stdin=1&stdout=1"
        async with session.ws_connect(url) as socket, asyncio.timeout(60):
            await socket.send_bytes(b"hello\n")
            assert await socket.receive_bytes() == b"hello\n"
            await asyncio.to_thread(shoald.docker, "rm", "-f", "socket")
            assert (await socket.receive()).type in (aiohttp.WSMsgType.CLOSE, aiohttp.WSMsgType.CLOSED)


def test_slow_client_does_not_block_container(shoald: Daemon) -> None:
    client = subprocess.Popen(
        ["docker", "-H", shoald.url, "run", "--name", "fast", "--log-driver", "none", "busybox", "seq", "1", "500000"],
        stdout=subprocess.PIPE,
    )
    until(lambda: "fast" in shoald.curl('/containers/json?filters={"status":["exited"]}'), "the container has exited")
    output, _ = client.communicate(timeout=60)
    assert output == b"".join(b"%d\n" % number for number in range(1, 500001))
    shoald.call_api("/containers/fast", "DELETE")


def test_exec_returns_stdout_stderr_and_exit_code(shoald: Daemon, ticking: str) -> None:
    result = shoald.docker_result("exec", "-i", ticking, "sh", "-c", "cat; echo err >&2; exit 5", stdin="in\n")
    assert (result.returncode, result.stdout, result.stderr) == (5, "in\n", "err\n")
    assert shoald.docker_result("exec", ticking, "nope").returncode == 127


def test_exec_applies_user_workdir_and_environment(shoald: Daemon, ticking: str) -> None:
    flags = ["-u", "1000:50", "-w", "/tmp", "-e", "A=b"]
    text = shoald.docker("exec", *flags, ticking, "sh", "-c", "id -u; id -g; pwd; echo $A")
    assert text.split() == ["1000", "50", "/tmp", "b"]
    for user, message in {"nosuch": "unable to find user nosuch", "0:nosuch": "unable to find group nosuch"}.items():
        unknown = shoald.docker_result("exec", "-u", user, ticking, "true")
        assert unknown.returncode == 1
        assert message in unknown.stderr


def test_exec_privileged(shoald: Daemon, ticking: str) -> None:
    plain = shoald.docker("exec", ticking, "grep", "CapEff", "/proc/self/status")
    assert "a80425fb" in plain
    assert shoald.docker("exec", "--privileged", ticking, "grep", "CapEff", "/proc/self/status") != plain


def test_exec_on_a_terminal(shoald: Daemon, ticking: str) -> None:
    shell = docker_on_terminal(shoald, "exec", "-it", ticking, "sh")
    shell.expect(b"# ")
    shell.type(b"exit 6\n")
    assert shell.exit_code() == 6


def test_exec_detached_and_inspected(shoald: Daemon, ticking: str) -> None:
    client = shoald.client()
    try:
        exec_id = client.api.exec_create(ticking, ["sh", "-c", "exit 9"])["Id"]
        assert client.api.exec_inspect(exec_id)["ExitCode"] is None
        client.api.exec_start(exec_id, detach=True)
        until(lambda: client.api.exec_inspect(exec_id)["ExitCode"] == 9, "the exec has exited")
        details = client.api.exec_inspect(exec_id)
        assert (details["Running"], details["ProcessConfig"]["entrypoint"]) == (False, "sh")
    finally:
        client.close()
    start = (f"/exec/{exec_id}/start", "-X", "POST", "-H", "Content-Type: application/json", "-d")
    status, response = request(shoald, *start, '{"Detach": true}')
    assert (status, "has already run" in response["message"]) == (409, True)
    # An attached client has already received the response headers, as `docker compose watch` expects, so the error arrives on the stream.
    output = shoald.curl(*start, "{}", "-w", "%{http_code}")
    assert output.startswith("\2\0\0\0")
    assert output.endswith("has already run\n200")


def test_exec_start_tty_flag_selects_output_framing(shoald: Daemon, ticking: str) -> None:
    client = shoald.client()
    try:
        for created, started in ((True, False), (False, True), (True, True), (False, False)):
            exec_id = client.api.exec_create(ticking, ["echo", "hello"], tty=created)["Id"]
            output = client.api.exec_start(exec_id, tty=started)
            assert output == (b"hello\r\n" if created else b"hello\n"), (created, started)
    finally:
        client.close()


def test_exec_events(shoald: Daemon, ticking: str) -> None:
    since = f"{time.time():.6f}"
    shoald.docker_result("exec", ticking, "sh", "-c", "exit 3")
    flags = ["--since", since, "--until", f"{time.time() + 0.5:.6f}", "--format", "{{json .}}"]
    lines = shoald.docker("events", *flags, "--filter", f"container={ticking}").splitlines()
    events = [json.loads(line) for line in lines]
    actions = [event["Action"].partition(":")[0] for event in events]
    assert actions == ["exec_create", "exec_start", "exec_die"]
    assert events[-1]["Actor"]["Attributes"]["exitCode"] == "3"
    assert len({event["Actor"]["Attributes"]["execID"] for event in events}) == 1


def test_exec_requires_running_container(shoald: Daemon) -> None:
    shoald.docker("create", "--name", "idle", "busybox")
    body = ["-X", "POST", "-H", "Content-Type: application/json", "-d", '{"Cmd": ["true"]}']
    status, response = request(shoald, "/containers/idle/exec", *body)
    assert (status, response["message"].endswith("is not running")) == (409, True)
    assert request(shoald, "/exec/nosuch/json")[0] == 404
    shoald.call_api("/containers/idle", "DELETE")


@pytest.mark.parametrize(
    "body",
    [
        '{"Cmd": []}',
        '{"Cmd": "true"',
        '{"Cmd": "true"}',
        '{"Command": ["true"]}',
        '{"Cmd": ["x"], "DetachKeys": "xyz"}',
    ],
)
def test_exec_rejects_invalid_body(shoald: Daemon, ticking: str, body: str) -> None:
    flags = ["-X", "POST", "-H", "Content-Type: application/json", "-d", body]
    status, response = request(shoald, f"/containers/{ticking}/exec", *flags)
    assert status == 400
    assert response["message"]


def test_logs_options(shoald: Daemon) -> None:
    command = "echo one; echo two >&2; sleep 0.2; echo three"
    flags = ["-l", "tier=web", "-l", "a" * 40, "-e", "A=b c", "-e", "BB=1"]
    options = "labels=tier", "labels-regex=^(?:.|.){35}X", "env=A", "env-regex=^B+$"
    flags += [f"--log-opt={option}" for option in options]
    shoald.docker("run", "--name", "logged", *flags, "busybox", "sh", "-c", command)
    result = shoald.docker_result("logs", "logged")
    assert (result.stdout, result.stderr) == ("one\nthree\n", "two\n")
    assert shoald.docker("logs", "--tail", "1", "logged") == "three\n"
    assert shoald.docker("logs", "--details", "--tail", "1", "logged") == "A=b+c,BB=1,tier=web three\n"
    stamp, _, text = shoald.docker("logs", "-t", "--tail", "1", "logged").partition(" ")
    assert (len(stamp), stamp[-1], text) == (30, "Z", "three\n")
    assert shoald.docker("logs", "--since", stamp, "logged") == "three\n"
    assert shoald.docker("logs", "--until", "10m", "logged") == ""
    shoald.call_api("/containers/logged", "DELETE")


def test_log_follow_ends_when_container_exits(shoald: Daemon) -> None:
    shoald.docker("run", "-d", "--name", "short", "busybox", "sh", "-c", "for i in 1 2 3; do echo $i; sleep 0.1; done")
    assert shoald.docker("logs", "-f", "short") == "1\n2\n3\n"
    shoald.remove_containers("short")


@pytest.mark.parametrize("query", ["", "stdout=1&tail=x", "stdout=1&since=yesterday", "stdout=1&until=1e999999999"])
def test_logs_reject_invalid_query(shoald: Daemon, ticking: str, query: str) -> None:
    status, response = request(shoald, f"/containers/{ticking}/logs?{query}")
    assert status == 400
    assert response["message"]


def test_logs_are_unavailable_with_log_driver_none(shoald: Daemon) -> None:
    shoald.docker("run", "--name", "mute", "--log-driver", "none", "busybox", "echo", "x")
    status, response = request(shoald, "/containers/mute/logs?stdout=1")
    assert (status, response["message"]) == (501, "configured logging driver does not support reading")
    shoald.call_api("/containers/mute", "DELETE")


def test_stats(shoald: Daemon, ticking: str) -> None:
    status, single_sample = request(shoald, f"/containers/{ticking}/stats?stream=0&one-shot=1")
    assert status == 200
    assert single_sample["precpu_stats"]["cpu_usage"]["total_usage"] == 0
    assert single_sample["pids_stats"]["current"] >= 1
    assert single_sample["memory_stats"]["usage"] > 0
    _, full_sample = request(shoald, f"/containers/{ticking}/stats?stream=0")
    assert (
        full_sample["cpu_stats"]["cpu_usage"]["total_usage"]
        > full_sample["precpu_stats"]["cpu_usage"]["total_usage"]
        > 0
    )
    assert full_sample["networks"]["eth0"]["rx_bytes"] >= 0
    assert request(shoald, f"/containers/{ticking}/stats?one-shot=1")[0] == 400


def test_stats_stream(shoald: Daemon, ticking: str) -> None:
    client = shoald.client()
    try:
        samples = client.containers.get(ticking).stats(decode=True)
        first, second = next(samples), next(samples)
    finally:
        client.close()
    assert second["preread"] == first["read"]
    assert second["name"] == f"/{ticking}"


def test_stats_are_empty_when_container_is_not_running(shoald: Daemon) -> None:
    shoald.docker("create", "--name", "still", "busybox")
    _, response = request(shoald, "/containers/still/stats?stream=0")
    assert (response["name"], response["memory_stats"], response["read"]) == ("/still", {}, "0001-01-01T00:00:00Z")
    shoald.call_api("/containers/still", "DELETE")


def test_top(shoald: Daemon, ticking: str) -> None:
    lines = shoald.docker("top", ticking).splitlines()
    assert "PID" in lines[0]
    assert any("tick $i" in line for line in lines[1:])
    assert not any("shoal" in line for line in lines[1:])
    names = shoald.docker("top", ticking, "-o", "pid,comm").splitlines()
    assert names[0].split() == ["PID", "COMMAND"]
    assert request(shoald, f"/containers/{ticking}/top?ps_args=-o%20comm")[0] == 400
    assert request(shoald, f"/containers/{ticking}/top?ps_args=-o%20x=PID,pid")[0] == 400
    assert shoald.status(f"/containers/{ticking}/top?ps_args={'%20' * 300_000}", "GET") == 400


def test_resize_rejects_invalid_size(shoald: Daemon, ticking: str) -> None:
    assert request(shoald, f"/containers/{ticking}/resize?h=10&w=20", method="POST")[0] == 200
    for query in ("", "h=10", "h=a&w=b", "h=-1&w=5", "h=70000&w=5"):
        assert request(shoald, f"/containers/{ticking}/resize?{query}", method="POST")[0] == 400


def test_container_and_its_log_survive_daemon_crash(shoald: Daemon, ticking: str) -> None:
    before = shoald.docker("inspect", "-f", "{{.State.Pid}}", ticking)
    shoald.kill()
    shoald.start()
    assert shoald.docker("inspect", "-f", "{{.State.Pid}}", ticking) == before
    last = int(shoald.docker("logs", "--tail", "1", ticking).split()[1])
    until(lambda: int(shoald.docker("logs", "--tail", "1", ticking).split()[1]) > last, "the log continues")
    assert shoald.docker("exec", ticking, "echo", "x") == "x\n"
    numbers = [int(line.split()[1]) for line in shoald.docker("logs", ticking).splitlines()]
    assert numbers == list(range(1, len(numbers) + 1))


def test_syslog_driver_delivers_every_line_and_keeps_docker_logs(shoald: Daemon, tmp_path: Path) -> None:
    path = str(tmp_path / "log")
    options = ("--log-driver", "syslog", "--log-opt", f"syslog-address=unixgram://{path}", "--log-opt", "tag={{.Name}}")
    refused = shoald.docker_result("run", "--rm", *options, "busybox", "true")
    assert "failed to initialize logging driver syslog" in refused.stderr
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as server:
        server.bind(path)
        server.settimeout(30)

        def receive_lines(count: int) -> list[str]:
            return [server.recv(9999).decode().partition("]: ")[2].strip() for _ in range(count)]

        shoald.docker("run", "--rm", *options, "busybox", "sh", "-c", "echo short-lived")
        assert receive_lines(1) == ["short-lived"]
        long_line_script = "head -c 300000 /dev/zero | tr '\\0' x; echo; echo after a long line"
        shoald.docker("run", "-d", "--rm", *options, "busybox", "sh", "-c", long_line_script)
        assert {line[:1] for line in iter(lambda: receive_lines(1)[0], "after a long line")} == {"x"}
        script = "seq 1 5; until [ -e /go ]; do sleep 0.05; done; seq 6 9; sleep 1000"
        shoald.docker("run", "-d", "--name", "sent", *options, "busybox", "sh", "-c", script)
        assert receive_lines(5) == ["1", "2", "3", "4", "5"]
        shoald.kill()
        shoald.start()
        shoald.docker("exec", "sent", "touch", "/go")
        after = list(iter(lambda: receive_lines(1)[0], "9"))
        # Lines that were in flight when the daemon was killed may be delivered twice.
        assert list(dict.fromkeys(["1", "2", "3", "4", "5", *after])) == [str(number) for number in range(1, 9)]
        assert shoald.docker("logs", "sent").split() == [str(number) for number in range(1, 10)]
        shoald.remove_containers("sent")


def test_api_serves_requests_over_http2(shoald: Daemon, ticking: str) -> None:
    curl = ("curl", "-sS", "--http2-prior-knowledge", "--unix-socket", str(shoald.socket))

    def http2_request(path: str, *options: str) -> str:
        return shoald.curl(path, "--http2-prior-knowledge", *options)

    assert http2_request("/_ping", "-w", " %{http_version} %{http_code}") == "OK 2 200"
    assert http2_request("/v1.50/nothing", "-w", " %{http_code}") == '{"message":"page not found"} 404'
    archive = shoald.directory / "image.tar"
    http2_request("/images/busybox/get", "-o", str(archive))
    # The second upload has no Content-Length.
    for options in (("--data-binary", f"@{archive}"), ("-T", "-")):
        with archive.open("rb") as file:
            output = subprocess.check_output([*curl, "-X", "POST", *options, "http://d/images/load"], stdin=file)
        assert b"Loaded image" in output
    body = ("-H", "Content-Type: application/json", "-d")
    id = json.loads(
        http2_request(f"/containers/{ticking}/exec", *body, '{"Cmd": ["echo", "hi"], "AttachStdout": true}')
    )["Id"]
    assert http2_request(f"/exec/{id}/start", *body, "{}").endswith("hi\n")
    logs_url = f"http://d/containers/{ticking}/logs?stdout=1&follow=1"
    with subprocess.Popen([*curl, "-N", logs_url], stdout=subprocess.PIPE) as follower:
        assert follower.stdout is not None
        assert b"tick" in follower.stdout.read(13)  # the frame header is 8 bytes
        follower.kill()
    assert "Traceback" not in shoald.log.read_text()
