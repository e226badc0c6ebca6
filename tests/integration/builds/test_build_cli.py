"""Tests `shoal build` against one daemon: contexts, cache, secrets, limits, exit codes and terminal output."""

import base64
import json
import os
import pty
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.daemon import REPO, Daemon
from tests.harness.machine import command_lines, run
from tests.harness.wait import until


def _write_files(folder: Path, **files: str) -> Path:
    for name, content in files.items():
        path = folder / name.replace("__", "/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content)
    return folder


def _run_image(shoald: Daemon, image: str, *command: str) -> str:
    return shoald.docker("run", "--rm", "--network", "none", image, *command)


def test_build_with_args_labels_secrets_and_cache(shoald: Daemon, tmp_path: Path) -> None:
    context = _write_files(
        tmp_path / "c",
        Dockerfile="""
FROM busybox AS one
ARG A=none
COPY . /c
RUN --mount=type=secret,id=s echo "$A $(cat /run/secrets/s)" > /made
FROM one
LABEL from=file
CMD cat /made
""",
        kept="kept",
        left="no",
    )
    (context / ".dockerignore").write_text("left\nDockerfile\n")
    (tmp_path / "secret").write_text("geheim")
    result = shoald.shoal(
        "build", "--progress=plain", "-t", "cli", "-t", "cli:2", "--build-arg", "A=given", "--label", "more=x",
        "--secret", f"id=s,src={tmp_path}/secret", "--iidfile", f"{tmp_path}/id", str(context),
    )  # fmt: skip
    assert (result.returncode, result.stdout) == (0, ""), result.stderr
    assert "[one 3/4] COPY . /c" in result.stderr
    assert _run_image(shoald, "cli") == "given geheim\n"
    assert _run_image(shoald, "cli:2", "ls", "-A", "/c") == ".dockerignore\nkept\n"
    (image,) = json.loads(shoald.docker("image", "inspect", "cli"))
    assert image["Id"] == (tmp_path / "id").read_text()
    assert image["Config"]["Labels"] == {"from": "file", "more": "x"}
    rebuilt = shoald.shoal("build", "-q", "--build-arg", "A=given", "--label", "more=x", str(context))
    assert rebuilt.stdout.strip() == image["Id"]
    uncached = shoald.shoal(
        "build", "--progress=plain", "--no-cache-filter", "one", str(context), "--build-arg", "A=given"
    )
    assert "CACHED" not in uncached.stderr


def test_named_build_contexts(shoald: Daemon, tmp_path: Path) -> None:
    text = "FROM base\nCOPY . /c\nCOPY --from=beside . /b\n"
    context = _write_files(tmp_path / "c", Dockerfile=text, own="1")
    extra_context = _write_files(tmp_path / "b", sub__kept="2", left="no")
    (extra_context / ".dockerignore").write_text("left\n.dockerignore\n")
    options = (f"--build-context=beside={extra_context}", "--build-context=base=docker-image://busybox")
    result = shoald.shoal("build", "-t", "more", *options, str(context))
    assert result.returncode == 0, result.stderr
    files = _run_image(shoald, "more", "find", "/b", "/c", "-type", "f").split()
    assert sorted(files) == ["/b/sub/kept", "/c/Dockerfile", "/c/own"]
    result = shoald.shoal("build", "--build-context", "a=./nowhere", str(context))
    assert (result.returncode, "build context a not found at './nowhere'" in result.stderr) == (1, True)


def test_ssh_key_is_forwarded_through_a_temporary_agent(shoald: Daemon, tmp_path: Path) -> None:
    """The socket must reach a local agent that holds the key. Connect twice, since each client needs its own connection."""
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(tmp_path / "key"))
    public = base64.b64decode((tmp_path / "key.pub").read_text().split()[1])
    context = _write_files(
        tmp_path / "c", Dockerfile='FROM busybox\nRUN --mount=type=ssh test -S "$SSH_AUTH_SOCK" && sleep 4445\n'
    )
    client = subprocess.Popen(
        [sys.executable, "-m", "shoal", "-H", shoald.url, "build", "--ssh", f"default={tmp_path}/key", str(context)],
        stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, cwd=REPO,
    )  # fmt: skip
    until(lambda: "sleep\x004445" in command_lines(), "the RUN command has started")
    (path,) = (shoald.root / "build" / "work").glob("*/agent-0")
    for _ in range(2):
        with socket.socket(socket.AF_UNIX) as agent:
            agent.connect(str(path))
            agent.sendall(b"\0\0\0\1\x0b")  # SSH_AGENTC_REQUEST_IDENTITIES
            with agent.makefile("rb") as response:  # the length prefix may arrive on its own
                assert public in response.read(int.from_bytes(response.read(4)))
    agent_arguments = f"\0sh\0{tmp_path}/key\0"
    assert agent_arguments in command_lines()
    client.send_signal(signal.SIGINT)
    client.wait(20)
    until(lambda: agent_arguments not in command_lines(), "the agent has exited")


def test_build_secret_is_not_written_to_disk(shoald: Daemon, tmp_path: Path) -> None:
    text = "FROM busybox\nRUN --mount=type=secret,id=s wc -c /run/secrets/s\n"
    _write_files(tmp_path, c__Dockerfile=text, s="sehr geheim")
    result = shoald.shoal("build", "--secret", f"id=s,src={tmp_path}/s", "-t", "closed", f"{tmp_path}/c")
    assert result.returncode == 0, result.stderr
    paths = [shoald.root, shoald.state, shoald.log]
    matches = subprocess.run(["grep", "-rl", "sehr geheim", *paths], capture_output=True, text=True, check=False)
    assert matches.stdout == ""


def test_build_from_stdin_and_archives(shoald: Daemon, tmp_path: Path) -> None:
    text = "FROM busybox\nRUN echo alone > /f\n"
    assert shoald.shoal("build", "-q", "-t", "in", "-", stdin=text).returncode == 0
    assert _run_image(shoald, "in", "cat", "/f") == "alone\n"
    context = _write_files(tmp_path / "c", a="A")
    result = shoald.shoal("build", "-t", "beside", "-f", "-", str(context), stdin="FROM busybox\nCOPY . /c\n")
    assert result.returncode == 0, result.stderr
    assert _run_image(shoald, "beside", "ls", "-A", "/c") == "a\n"
    _write_files(context, Dockerfile="FROM busybox\nCOPY a /b\n")
    run("tar", "-C", str(context), "-czf", str(tmp_path / "c.tgz"), ".")
    assert shoald.shoal("build", "-t", "packed", str(tmp_path / "c.tgz")).returncode == 0
    assert _run_image(shoald, "packed", "cat", "/b") == "A"
    assert shoald.shoal("build", "--compress", "-t", "small", str(context)).returncode == 0


def test_build_exits_with_code_of_failed_command(shoald: Daemon, tmp_path: Path) -> None:
    context = _write_files(tmp_path / "c", Dockerfile="FROM busybox\nRUN echo said; exit 7\n")
    result = shoald.shoal("build", "-q", str(context))
    assert (result.returncode, result.stdout) == (7, "")
    assert " > [2/2] RUN echo said; exit 7:\nsaid\n" in result.stderr
    result = shoald.shoal("build", "-", stdin="FROM busybox\nFOO\n")
    assert (result.returncode, "line 2" in result.stderr) == (1, True)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--network", "nowhere"], "nowhere"),
        (["--target", "nowhere"], "nowhere"),
        (["--platform", "x/y/z/w"], "x/y/z/w"),
        (["-t", "UPPER"], "UPPER"),
    ],
)
def test_invalid_options_are_rejected(shoald: Daemon, tmp_path: Path, options: list[str], message: str) -> None:
    context = _write_files(tmp_path / "c", Dockerfile="FROM busybox\nRUN true\n")
    result = shoald.shoal("build", *options, str(context))
    assert result.returncode == 1
    assert message in result.stderr


def test_ulimit_shm_size_and_add_host_apply_to_run(shoald: Daemon, tmp_path: Path) -> None:
    text = "FROM busybox\nRUN ulimit -n > /n; df -k /dev/shm | tail -1 > /shm; grep friend /etc/hosts > /hosts\n"
    context = _write_files(tmp_path / "c", Dockerfile=text)
    result = shoald.shoal(
        "build", "-t", "limited", "--ulimit", "nofile=99", "--shm-size", "1m", "--add-host", "friend:192.0.2.7", "-m", "64m",
        "--network", "none", str(context),
    )  # fmt: skip
    assert result.returncode == 0, result.stderr
    output = _run_image(shoald, "limited", "sh", "-c", "cat /n; awk '{print $2}' /shm; awk '{print $1}' /hosts")
    assert output.split() == ["99", "1024", "192.0.2.7"]


def test_terminal_shows_live_progress(shoald: Daemon, tmp_path: Path) -> None:
    context = _write_files(
        tmp_path / "c", Dockerfile="FROM busybox\nRUN for i in 1 2 3; do echo line $i; sleep 0.3; done\n"
    )
    ours, theirs = pty.openpty()
    client = subprocess.Popen(
        [sys.executable, "-m", "shoal", "-H", shoald.url, "build", str(context)],
        stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=theirs, cwd=REPO,
    )  # fmt: skip
    os.close(theirs)
    output = b""
    try:
        while data := os.read(ours, 65536):
            output += data
    except OSError:
        pass  # the child closed the pty
    os.close(ours)
    assert client.wait(30) == 0
    text = output.decode()
    assert "│ line 2" in text
    assert text.count("✔\033[0m [2/2] RUN for i in 1 2 3") == 1
    assert "\033[J" in text


def test_killing_the_client_cancels_the_build(shoald: Daemon, tmp_path: Path) -> None:
    context = _write_files(tmp_path / "c", Dockerfile="FROM busybox\nRUN echo begun; sleep 6666\n")
    client = subprocess.Popen(
        [sys.executable, "-m", "shoal", "-H", shoald.url, "build", "--progress=plain", str(context)],
        stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, cwd=REPO,
    )  # fmt: skip
    assert client.stderr is not None
    while b"begun" not in client.stderr.readline():
        pass
    until(lambda: "sleep\x006666" in command_lines(), "the RUN command has started")
    client.kill()
    client.wait()
    client.stderr.close()
    until(lambda: "sleep\x006666" not in command_lines(), "the RUN command has exited")


def test_builder_prune_reclaims_cache(shoald: Daemon, tmp_path: Path) -> None:
    text = "FROM busybox\nRUN head -c 100000 /dev/zero > /z\n"
    assert shoald.shoal("build", "-t", "gone", "-", stdin=text).returncode == 0
    assert shoald.shoal("rmi", "gone").returncode == 0
    assert "Total reclaimed space: 0B" in shoald.shoal("builder", "prune", "-f", "--filter", "until=1h").stdout
    pruned = shoald.shoal("builder", "prune", "-af").stdout
    assert pruned.startswith("Deleted build cache objects:\n")
    assert "Total reclaimed space: 0B" not in pruned
