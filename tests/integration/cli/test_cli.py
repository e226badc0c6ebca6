"""Tests the CLI against a real daemon: streams, terminals, exit codes, file copies and services."""

import fcntl
import json
import os
import re
import select
import signal
import struct
import subprocess
import sys
import termios
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from common.version import VERSION
from examples.lab.processes import load_factor
from tests.harness.daemon import REPO, Daemon
from tests.harness.wait import until

# Each of these adds a millisecond or more to the start of a command.
HEAVY_MODULES = {
    *("aiohttp", "asyncio", "msgspec", "rich", "yaml"),
    *("ctypes", "dataclasses", "difflib", "logging", "subprocess", "tarfile", "urllib.request"),
    *("cli.api.ssh", "cli.api.tls", "cli.manager_selection", "cli.suggest", "click.shell_completion"),
    *("common.compose.names", "common.composefile", "common.model", "common.template"),
}
SHORT_COMMANDS = (
    *("version", "info", "ps", "images", "volume ls", "network ls", "service ls", "node ls"),
    *(
        "inspect {}",
        "logs {}",
        "exec {} true",
        "top {}",
        "pause {}",
        "unpause {}",
        "stop -t 0 {}",
        "start {}",
        "rm -f {}",
    ),
)


def run_ok(daemon: Daemon, *arguments: str, stdin: str | None = None) -> str:
    """Run a command that must succeed and return its stdout."""
    result = daemon.shoal(*arguments, stdin=stdin)
    assert result.returncode == 0, f"{arguments}: {result.returncode}\n{result.stdout}{result.stderr}"
    return result.stdout


@contextmanager
def container(daemon: Daemon, *arguments: str) -> Iterator[str]:
    """Start a container with `run -d`, yield its ID and remove it afterward."""
    name = run_ok(daemon, "run", "-d", *arguments).strip()
    try:
        yield name
    finally:
        daemon.call_api(f"/containers/{name}", "DELETE", force="1", v="1")


class Terminal:
    """Runs a `shoal` process on its own pseudo-terminal."""

    def __init__(self, daemon: Daemon, *arguments: str, rows: int = 30, columns: int = 100) -> None:
        self.master, self._slave = os.openpty()
        self.resize(rows, columns)
        self.initial_settings = termios.tcgetattr(self._slave)
        self.output = b""
        self.process = subprocess.Popen(
            ["setsid", "--ctty", sys.executable, "-m", "shoal", "-H", daemon.url, *arguments],
            stdin=self._slave,
            stdout=self._slave,
            stderr=self._slave,
            cwd=REPO,
            env={**os.environ, "TERM": "xterm"},
        )

    def resize(self, rows: int, columns: int) -> None:
        fcntl.ioctl(self.master, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))

    def type(self, text: str) -> None:
        os.write(self.master, text.encode())

    def wait_for(self, text: str, timeout: float = 20.0) -> None:
        deadline = time.monotonic() + timeout * load_factor()
        while text.encode() not in self.output:
            ready, _, _ = select.select([self.master], [], [], max(deadline - time.monotonic(), 0))
            assert ready, f"timed out waiting for {text!r}: {self.output!r}"
            self.output += os.read(self.master, 65536)

    def wait_for_exit(self) -> int:
        code = self.process.wait(20)
        assert termios.tcgetattr(self._slave) == self.initial_settings, "the terminal settings were not restored"
        return code

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self.master)
        os.close(self._slave)


@contextmanager
def terminal(daemon: Daemon, *arguments: str, **size: int) -> Iterator[Terminal]:
    session = Terminal(daemon, *arguments, **size)
    try:
        yield session
    finally:
        session.close()


def start_in_background(daemon: Daemon, *arguments: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-m", "shoal", "-H", daemon.url, *arguments],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        cwd=REPO,
        text=True,
    )


def test_version_prints_the_shoal_version_of_the_server(shoald: Daemon) -> None:
    server = run_ok(shoald, "version").partition("\nServer:\n")[2]
    fields = dict(re.findall(r" (.+?): +(.*)", server))
    assert list(fields) == ["Version", "API version", "OS/Arch", "Kernel", "Platform"]
    assert fields["Platform"] == f"Shoal {VERSION}"


def test_short_commands_import_no_heavy_modules(shoald: Daemon) -> None:
    program = (
        "import sys, click, http.client; floor = {*sys.modules}; from cli.main import run_command_line; "
        "code = run_command_line(sys.argv[1:]); print(); print(*sys.modules.keys() - floor); sys.exit(code)"
    )
    container = run_ok(shoald, "run", "-d", "busybox", "sleep", "600").strip()
    for line in SHORT_COMMANDS:
        command = [sys.executable, "-c", program, "-H", shoald.url, *line.format(container).split()]
        result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, cwd=REPO)
        assert result.returncode == 0, f"{line}: {result.stderr}"
        loaded = result.stdout.splitlines()[-1].split()
        assert "cli.api.client" in loaded
        assert HEAVY_MODULES.intersection(loaded) == set(), line


def test_inspect_prints_many_objects_in_order_and_reports_missing_ones(shoald: Daemon) -> None:
    ids = [run_ok(shoald, "create", "--label", "a=b\nc", "busybox", "true").strip() for _ in range(2)]
    result = shoald.shoal("inspect", *ids * 5, "missing", *ids * 5)
    run_ok(shoald, "rm", *ids)

    objects = json.loads(result.stdout)
    assert [each["Id"] for each in objects] == ids * 10
    assert result.stdout == json.dumps(objects, indent=4) + "\n"
    assert result.returncode == 1
    assert "no such object: missing" in result.stderr


def test_run_forwards_output_and_exit_code(shoald: Daemon) -> None:
    result = shoald.shoal("run", "--rm", "busybox", "sh", "-c", "echo out; echo err >&2; exit 7")
    assert (result.returncode, result.stdout, result.stderr) == (7, "out\n", "err\n")


def test_run_forwards_stdin(shoald: Daemon) -> None:
    text = "line\n" * 50_000
    assert run_ok(shoald, "run", "--rm", "-i", "busybox", "cat", stdin=text) == text


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        (("--pull", "never", "nosuchimage"), 125, "No such image"),
        (("localhost:9/nosuchimage",), 125, "registry localhost:9 is unreachable"),
        (("busybox", "nosuchcommand"), 127, "nosuchcommand"),
        (("busybox", "/etc/passwd"), 126, "permission denied"),
        (("--memory", "1", "busybox"), 125, "emory"),
    ],
)
def test_exit_codes_of_run(shoald: Daemon, arguments: tuple[str, ...], code: int, message: str) -> None:
    result = shoald.shoal("run", "--rm", *arguments)
    assert (result.returncode, message in result.stderr) == (code, True), result.stderr


def test_interactive_run_follows_terminal_resize(shoald: Daemon) -> None:
    with terminal(shoald, "run", "--rm", "-it", "busybox", "sh", rows=33, columns=99) as shell:
        shell.wait_for("# ")
        shell.type("echo $((40+2)); stty size\n")
        shell.wait_for("42")
        shell.wait_for("33 99")
        shell.resize(44, 111)
        shell.process.send_signal(signal.SIGWINCH)
        shell.type("until stty size | grep ^44; do sleep 0.1; done; exit 5\n")  # input may overtake the resize
        shell.wait_for("44 111")
        assert shell.wait_for_exit() == 5


def test_run_and_exec_set_initial_terminal_size(shoald: Daemon) -> None:
    with terminal(shoald, "run", "--rm", "-it", "busybox", "stty", "size", rows=33, columns=99) as shell:
        shell.wait_for("33 99")
        assert shell.wait_for_exit() == 0
    # An exec may start before its terminal size is set. Until then, stty prints nothing but succeeds.
    size = ("sh", "-c", 'until size=$(stty size) && [ "$size" ]; do :; done; echo "$size"')
    with (
        container(shoald, "busybox", "sleep", "1000") as name,
        terminal(shoald, "exec", "-it", name, *size, rows=21, columns=64) as shell,
    ):
        shell.wait_for("21 64")
        assert shell.wait_for_exit() == 0


def test_detach_and_attach(shoald: Daemon) -> None:
    with terminal(shoald, "run", "-it", "--name", "kept", "busybox", "sh") as shell:
        shell.wait_for("# ")
        shell.type("\x10\x11")
        assert shell.wait_for_exit() == 0
    try:
        assert run_ok(shoald, "inspect", "-f", "{{.State.Running}}", "kept") == "true\n"
        with terminal(shoald, "attach", "--detach-keys", "x,y", "kept") as shell:
            shell.type("echo again$((1+1))\n")
            shell.wait_for("again2")
            shell.type("xy")
            assert shell.wait_for_exit() == 0
        with terminal(shoald, "attach", "kept") as shell:
            shell.type("exit 3\n")
            assert shell.wait_for_exit() == 3
    finally:
        shoald.shoal("rm", "-f", "kept")


def test_exec(shoald: Daemon) -> None:
    with container(shoald, "-e", "A=1", "busybox", "sleep", "1000") as name:
        assert run_ok(shoald, "exec", "-e", "B=2", "-w", "/tmp", name, "sh", "-c", "echo $A$B $PWD") == "12 /tmp\n"
        assert run_ok(shoald, "exec", "-i", name, "cat", stdin="in\n") == "in\n"
        assert shoald.shoal("exec", name, "sh", "-c", "exit 9").returncode == 9
        assert shoald.shoal("exec", name, "nosuchcommand").returncode == 127
        with terminal(shoald, "exec", "-it", name, "sh") as shell:
            shell.type("tty; exit 4\n")
            shell.wait_for("/dev/pts/")
            assert shell.wait_for_exit() == 4


def test_run_forwards_signals(shoald: Daemon) -> None:
    script = "trap 'echo caught; exit 8' TERM; echo ready; while :; do sleep 0.1; done"
    process = start_in_background(shoald, "run", "--rm", "busybox", "sh", "-c", script)
    assert process.stdout is not None
    assert process.stdout.readline() == "ready\n"
    process.terminate()
    out, err = process.communicate(timeout=20)
    assert (process.returncode, out, err) == (8, "caught\n", "")


def test_logs_follow_exits_cleanly_on_sigint(shoald: Daemon) -> None:
    with container(shoald, "busybox", "sh", "-c", "echo one; echo two >&2; sleep 1000") as name:
        until(lambda: "one" in run_ok(shoald, "logs", name), "the log has the line from stdout")
        until(lambda: "two" in shoald.shoal("logs", name).stderr, "the log has the line from stderr")
        result = shoald.shoal("logs", name)
        assert (result.stdout, result.stderr) == ("one\n", "two\n")
        assert re.match(r"\d{4}-\S+Z one\n", run_ok(shoald, "logs", "--tail", "all", "-t", name))
        process = start_in_background(shoald, "logs", "-f", name)
        assert process.stdout is not None
        assert process.stderr is not None
        assert (process.stdout.readline(), process.stderr.readline()) == ("one\n", "two\n")
        # Python does not notice a signal that arrives just before a blocking system call until that call returns.
        until(lambda: "State:\tS" in Path(f"/proc/{process.pid}/status").read_text(), "the client waits for more lines")
        process.send_signal(signal.SIGINT)
        _, err = process.communicate(timeout=20)
        assert process.returncode == 130
        assert "Traceback" not in err


def test_logs_exits_quietly_on_broken_pipe(shoald: Daemon) -> None:
    with container(shoald, "busybox", "sh", "-c", "yes | head -n 100000; sleep 1000") as name:
        command = f"{sys.executable} -m shoal -H {shoald.url} logs -f {name} | head -n 1"
        result = subprocess.run(command, shell=True, capture_output=True, text=True, cwd=REPO, timeout=60, check=False)
        assert (result.stdout, result.stderr) == ("y\n", "")


def test_lists_and_inspection(shoald: Daemon) -> None:
    with container(shoald, "--name", "listed", "-l", "tier=front", "-p", "8081:80", "busybox", "sleep", "1000") as name:
        assert run_ok(shoald, "ps", "-q", "-f", "name=listed") == f"{name[:12]}\n"
        assert "0.0.0.0:8081->80/tcp" in run_ok(shoald, "ps", "-f", "name=listed")
        row = json.loads(run_ok(shoald, "ps", "-f", "label=tier=front", "--json"))
        assert (row["Names"], row["State"]) == ("listed", "running")
        assert run_ok(shoald, "inspect", "-f", '{{index .Config.Labels "tier"}}', "listed") == "front\n"
        assert "80/tcp -> 0.0.0.0:8081" in run_ok(shoald, "port", "listed")
        assert "sleep 1000" in run_ok(shoald, "top", "listed")
        assert "listed" in run_ok(shoald, "stats", "--no-stream", "--format", "{{.Name}} {{.MemUsage}}", "listed")
        run_ok(shoald, "rename", "listed", "renamed")
        run_ok(shoald, "update", "--memory", "64m", "renamed")
        assert run_ok(shoald, "inspect", "-f", "{{.HostConfig.Memory}}", "renamed") == f"{64 << 20}\n"
        run_ok(shoald, "pause", "renamed")
        assert "(Paused)" in run_ok(shoald, "ps")
        run_ok(shoald, "unpause", "renamed")
        run_ok(shoald, "stop", "-t", "0", "renamed")
        assert run_ok(shoald, "wait", "renamed") == "137\n"
        events = run_ok(
            shoald, "events", "--since", "5m", "--until", "0s", "-f", f"container={name}", "--format", "{{.Action}}"
        )
        assert {"create", "start", "rename", "pause", "unpause", "die"} <= set(events.split())


def test_cp_and_diff(shoald: Daemon, tmp_path: Path) -> None:
    (tmp_path / "src/sub").mkdir(parents=True)
    (tmp_path / "src/sub/file").write_text("text")
    (tmp_path / "src/link").symlink_to("sub/file")
    with container(shoald, "busybox", "sleep", "1000") as name:
        run_ok(shoald, "cp", f"{tmp_path}/src", f"{name}:/tmp/copy")
        run_ok(shoald, "cp", f"{tmp_path}/src/.", f"{name}:/tmp")
        assert run_ok(shoald, "exec", name, "cat", "/tmp/copy/link", "/tmp/sub/file") == "texttext"
        run_ok(shoald, "cp", f"{name}:/tmp/copy", f"{tmp_path}/back")
        assert (tmp_path / "back/sub/file").read_text() == "text"
        assert (tmp_path / "back/link").readlink() == Path("sub/file")
        run_ok(shoald, "cp", f"{name}:/tmp/copy/sub/file", f"{tmp_path}/back")
        assert (tmp_path / "back/file").read_text() == "text"
        assert shoald.shoal("cp", f"{name}:/nosuch", str(tmp_path)).returncode == 1
        assert "C /tmp" in run_ok(shoald, "diff", name)


def test_images(shoald: Daemon, tmp_path: Path) -> None:
    with container(shoald, "busybox", "sh", "-c", "echo made > /made; sleep 1000") as name:
        until(lambda: "/made" in run_ok(shoald, "diff", name), "the file exists")
        run_ok(shoald, "commit", "-m", "a change", name, "made:1")
        run_ok(shoald, "export", "-o", f"{tmp_path}/fs.tar", name)
    try:
        assert run_ok(shoald, "run", "--rm", "made:1", "cat", "/made") == "made\n"
        assert "a change" in run_ok(shoald, "history", "made:1")
        run_ok(shoald, "tag", "made:1", "made:2")
        run_ok(shoald, "save", "-o", f"{tmp_path}/made.tar", "made:1", "made:2")
        run_ok(shoald, "rmi", "made:1", "made:2")
        assert run_ok(shoald, "images", "-q", "made") == ""
        assert "made:2" in run_ok(shoald, "load", "-i", f"{tmp_path}/made.tar")
        run_ok(shoald, "import", f"{tmp_path}/fs.tar", "made:3")
        assert sorted(run_ok(shoald, "images", "--format", "{{.Tag}}", "made").split()) == ["1", "2", "3"]
    finally:
        shoald.shoal("rmi", "-f", "made:1", "made:2", "made:3")


def test_networks_and_volumes(shoald: Daemon) -> None:
    run_ok(shoald, "network", "create", "--subnet", "10.77.0.0/24", "--gateway", "10.77.0.1", "back")
    run_ok(shoald, "volume", "create", "--label", "a=b", "data")
    try:
        with container(
            shoald, "--network", "back", "--ip", "10.77.0.9", "-v", "data:/data", "busybox", "sleep", "1000"
        ) as name:
            address = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
            assert run_ok(shoald, "inspect", "-f", address, name) == "10.77.0.9\n"
            assert shoald.shoal("volume", "rm", "data").returncode == 1
            run_ok(shoald, "network", "disconnect", "back", name)
            run_ok(shoald, "network", "connect", "--alias", "www", "back", name)
        assert run_ok(shoald, "volume", "ls", "-q", "-f", "label=a=b") == "data\n"
        assert "back" in run_ok(shoald, "network", "ls")
    finally:
        shoald.shoal("network", "rm", "back")
        shoald.shoal("volume", "rm", "data")
    assert "Total reclaimed space" in run_ok(shoald, "system", "prune", "-f")
    assert "Images" in run_ok(shoald, "system", "df")


@pytest.fixture
def swarm(shoald: Daemon, monkeypatch: pytest.MonkeyPatch) -> Daemon:
    monkeypatch.setenv("SHOAL_SERVICE_MONITOR", "0.5")
    until(lambda: shoald.call_api("/info")["Swarm"]["LocalNodeState"] == "active", "the swarm is active")
    return shoald


def task_states(daemon: Daemon, service: str) -> list[Any]:
    lines = run_ok(
        daemon, "service", "ps", "-f", "desired-state=running", "--format", "{{.Name}} {{.CurrentState}}", service
    )
    return [" ".join(line.split()[:2]) for line in lines.splitlines()]


def test_services(swarm: Daemon) -> None:
    flags = ("--name", "web", "--replicas", "2", "--stop-grace-period", "0s", "-e", "A=1")
    out = run_ok(swarm, "service", "create", *flags, "busybox", "sh", "-c", "echo up $A; sleep 1000")
    assert "overall progress: 2 out of 2 tasks" in out
    assert "converged" in out
    try:
        assert task_states(swarm, "web") == ["web.1 Running", "web.2 Running"]
        assert "3 out of 3" in run_ok(swarm, "service", "scale", "web=3")
        assert run_ok(swarm, "service", "ls", "--format", "{{.Name}} {{.Replicas}}") == "web 3/3\n"
        run_ok(
            swarm,
            "service",
            "update",
            "--env-add",
            "A=2",
            "--update-parallelism",
            "0",
            "--update-monitor",
            "100ms",
            "web",
        )
        until(lambda: run_ok(swarm, "service", "logs", "--raw", "web").count("up 2") == 3, "the new tasks have logged")
        assert "| up 2" in run_ok(swarm, "service", "logs", "web")
        run_ok(swarm, "service", "rollback", "web")
        env = run_ok(swarm, "service", "inspect", "-f", "{{json .Spec.TaskTemplate.ContainerSpec.Env}}", "web")
        assert env == '["A=1"]\n'
        assert "Replicated" in run_ok(swarm, "service", "inspect", "--pretty", "web")
    finally:
        swarm.shoal("service", "rm", "web")
    assert swarm.shoal("service", "ps", "web").returncode == 1


def test_unschedulable_service_shows_reason_and_detaches_on_ctrl_c(swarm: Daemon) -> None:
    with terminal(
        swarm, "service", "create", "--name", "never", "--constraint", "node.labels.x==y", "busybox"
    ) as screen:
        screen.wait_for("no suitable node")
        screen.type("\x03")
        screen.wait_for("Operation continuing in background")
        assert screen.process.wait(20) == 0
    swarm.shoal("service", "rm", "never")


def test_secrets_configs_and_nodes(swarm: Daemon, tmp_path: Path) -> None:
    (tmp_path / "conf").write_text("content")
    run_ok(swarm, "secret", "create", "-l", "a=b", "key", "-", stdin="s3cret")
    run_ok(swarm, "config", "create", "conf", str(tmp_path / "conf"))
    try:
        assert run_ok(swarm, "secret", "ls", "--format", "{{.Name}}") == "key\n"
        assert "content" in run_ok(swarm, "config", "inspect", "--pretty", "conf")
        show = "cat /run/secrets/key /etc/conf; sleep 1000"
        flags = (
            "--name",
            "reader",
            "--secret",
            "key",
            "--config",
            "source=conf,target=/etc/conf",
            "--stop-grace-period",
            "0s",
        )
        run_ok(swarm, "service", "create", *flags, "busybox", "sh", "-c", show)
        until(lambda: "s3cretcontent" in run_ok(swarm, "service", "logs", "--raw", "reader"), "the task has read both")
    finally:
        swarm.shoal("service", "rm", "reader")
        until(lambda: swarm.shoal("secret", "rm", "key").returncode == 0, "the secret can be removed")
        swarm.shoal("config", "rm", "conf")
    node = run_ok(swarm, "node", "ls", "-q").strip()
    run_ok(swarm, "node", "update", "--label-add", "zone=a", node)
    assert run_ok(swarm, "node", "inspect", "self", "-f", "{{.Spec.Labels.zone}}") == "a\n"
    assert "Leader" in run_ok(swarm, "node", "ls")


def test_service_update_adds_and_removes_networks_and_secrets(swarm: Daemon) -> None:
    run_ok(swarm, "network", "create", "-d", "overlay", "side")
    run_ok(swarm, "secret", "create", "later", "-", stdin="x")
    run_ok(
        swarm, "service", "create", "-d", "--name", "changing", "--stop-grace-period", "0s", "busybox", "sleep", "1000"
    )
    attached = "{{range .Spec.TaskTemplate.Networks}}{{.Target}} {{end}}"
    secrets = "{{range .Spec.TaskTemplate.ContainerSpec.Secrets}}{{.SecretName}} {{end}}"
    try:
        run_ok(swarm, "service", "update", "-d", "--network-add", "side", "--secret-add", "later", "changing")
        network = run_ok(swarm, "network", "inspect", "-f", "{{.Id}}", "side").strip()
        assert run_ok(swarm, "service", "inspect", "-f", attached + secrets, "changing") == f"{network} later \n"
        run_ok(swarm, "service", "update", "-d", "--network-rm", "side", "--secret-rm", "later", "changing")
        assert run_ok(swarm, "service", "inspect", "-f", attached + secrets, "changing") == "\n"
    finally:
        swarm.shoal("service", "rm", "changing")
        for kind, name in (("network", "side"), ("secret", "later")):
            until(lambda: swarm.shoal(kind, "rm", name).returncode == 0, f"{name} can be removed")  # noqa: B023
