"""Tests `docker build` with the real buildx plugin against one daemon."""

import json
import os
import signal
import socket
import subprocess
import tarfile
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.machine import command_lines
from tests.harness.plugins import DockerCli, requires_plugin
from tests.harness.wait import until

pytestmark = requires_plugin("buildx")


class Buildx(DockerCli):
    def build(self, *arguments: str, stdin: bytes | None = None) -> str:
        """Run a build that must succeed and return its progress output."""
        result = self.run("build", "--progress=plain", *arguments, stdin=stdin)
        assert result.returncode == 0, result.stderr
        return result.stderr


@pytest.fixture
def buildx(shoald: Daemon, tmp_path: Path) -> Buildx:
    return Buildx(shoald, tmp_path)


@pytest.fixture
def context(tmp_path: Path) -> Path:
    directory = tmp_path / "context"
    directory.mkdir()
    return directory


def _write_files(folder: Path, **files: str) -> Path:
    for name, content in files.items():
        path = folder / name.replace("__", "/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content)
    return folder


def test_multi_stage_build_with_common_options(buildx: Buildx, context: Path, tmp_path: Path) -> None:
    """Covers stages, .dockerignore, build args, labels, a secret, named contexts and --iidfile."""
    _write_files(
        context,
        Dockerfile="""
FROM busybox AS one
ARG A=none
COPY . /c
COPY --from=further far /far
RUN --mount=type=secret,id=s echo "$A $(cat /run/secrets/s)" > /made
FROM image
COPY --from=one /made /far /c /
LABEL from=file
CMD cat /made
""",
        kept="kept",
        sub__kept="deep",
        left__out="no",
    )
    (context / ".dockerignore").write_text("left\n*.md\n")
    (context / "name with ü").write_text("u")
    os.symlink("kept", context / "link")
    _write_files(tmp_path / "other", far="away")
    (tmp_path / "secret").write_text("geheim")
    progress = buildx.build(
        "-t", "many", "-t", "many:2", "--build-arg", "A=given", "--label", "more=x", "--iidfile", str(tmp_path / "id"),
        "--secret", f"id=s,src={tmp_path}/secret", "--build-context", f"further={tmp_path}/other",
        "--build-context", "image=docker-image://busybox", "--build-arg", "BUILDKIT_SYNTAX=docker/dockerfile:1", str(context),
    )  # fmt: skip
    assert "[one 4/5] COPY --from=further far /far" in progress
    assert "load build context" in progress
    assert buildx.output("many") == "given geheim\n"
    files = buildx.output(
        "many:2", "sh", "-c", "cat /far /kept /sub/kept '/name with ü'; ls / | grep -c left; readlink /link"
    )
    assert files == "awaykeptdeepu0\nkept\n"
    (image,) = json.loads(buildx.shoald.docker("image", "inspect", "many"))
    assert image["Id"] == (tmp_path / "id").read_text()
    assert image["Config"]["Labels"] == {"from": "file", "more": "x"}
    assert "geheim" not in json.dumps(
        json.loads(buildx.shoald.docker("history", "--format", "json", "--no-trunc", "many").splitlines()[0])
    )


def test_rebuild_is_cached_unless_no_cache_filter_is_set(buildx: Buildx, context: Path) -> None:
    _write_files(
        context, Dockerfile="FROM busybox AS made\nCOPY a /\nRUN cat /proc/sys/kernel/random/uuid > /when\n", a="1"
    )
    buildx.build("-t", "cached", str(context))
    first = buildx.output("cached", "cat", "/when")
    assert buildx.build("-t", "cached", str(context)).count("CACHED") == 2
    assert buildx.output("cached", "cat", "/when") == first
    buildx.build("-t", "cached", "--no-cache-filter", "made", str(context))
    assert buildx.output("cached", "cat", "/when") != first


def test_rebuild_picks_up_context_changes(buildx: Buildx, context: Path) -> None:
    """The second build starts from the files cached by the first."""
    _write_files(context, Dockerfile="FROM busybox\nCOPY . /c\n", a="1", b="1", gone="1")
    buildx.build("-t", "changing", str(context))
    (context / "gone").unlink()
    buildx.build("-t", "changing", str(_write_files(context, a="22", new="1")))
    assert buildx.output("changing", "sh", "-c", "cd /c; grep . [!D]*").split() == ["a:22", "b:1", "new:1"]
    assert "source.local" in buildx.run("buildx", "du", "--verbose").stdout


def test_failing_run_shows_its_dockerfile_line(buildx: Buildx, context: Path) -> None:
    _write_files(context, Dockerfile="FROM busybox\n\nRUN echo before; exit 3\n")
    result = buildx.run("build", "--progress=plain", str(context))
    assert result.returncode == 1
    assert " before\n" in result.stderr
    assert "   3 | >>> RUN echo before; exit 3" in result.stderr
    assert "non-zero code: 3" in result.stderr


def test_symlinked_dockerfile_resolves_only_within_the_context(buildx: Buildx, context: Path) -> None:
    """The link may point into the context, but never to a file on the node."""
    _write_files(context, Real="FROM busybox\nRUN echo linked\n")
    (context / "Dockerfile").symlink_to("Real")
    assert "linked\n" in buildx.build("--no-cache", str(context))
    (context / "Dockerfile").unlink()
    (context / "Dockerfile").symlink_to("/etc/passwd")
    assert "Cannot locate specified Dockerfile" in buildx.run("build", str(context)).stderr


@pytest.mark.parametrize(
    ("dockerfile", "message"),
    [
        ("FROM busybox\nFOO\n", "   2 | >>> FOO"),
        ("FROM busybox\nCOPY missing /\n", "'missing': not found"),
        ("FROM busybox\nRUN --mount=type=secret,id=no,required=true true\n", "no"),
    ],
)
def test_dockerfile_errors_are_reported(buildx: Buildx, context: Path, dockerfile: str, message: str) -> None:
    result = buildx.run("build", "--progress=plain", str(_write_files(context, Dockerfile=dockerfile)))
    assert result.returncode == 1
    assert message in result.stderr


def test_build_from_stdin(buildx: Buildx, context: Path, tmp_path: Path) -> None:
    buildx.build("-t", "alone", "-", stdin=b"FROM busybox\nRUN echo alone > /f\n")
    assert buildx.output("alone", "cat", "/f") == "alone\n"
    buildx.build("-t", "beside", "-f", "-", str(_write_files(context, a="A")), stdin=b"FROM busybox\nCOPY a /\n")
    assert buildx.output("beside", "cat", "/a") == "A"
    with tarfile.open(tmp_path / "c.tgz", "w:gz") as archive:
        archive.add(_write_files(context, Dockerfile="FROM busybox\nCOPY a /b\n"), ".")
    buildx.build("-t", "packed", "-", stdin=(tmp_path / "c.tgz").read_bytes())
    assert buildx.output("packed", "cat", "/b") == "A"


def test_build_from_git_repository(buildx: Buildx, context: Path) -> None:
    target = 'target "default" {\n context = "web"\n tags = ["baked"]\n}\n'
    _write_files(
        context,
        **{"r__web__Dockerfile": "FROM busybox\nCOPY . /w\n", "r__web__f": "from git", "r__docker-bake.hcl": target},
    )
    git = ["git", "-C", str(context / "r"), "-c", "user.name=n", "-c", "user.email=e@x"]
    for command in (["init", "-qb", "main"], ["add", "."], ["commit", "-qm", "m"], ["tag", "v1"]):
        subprocess.run([*git, *command], check=True, capture_output=True)
    server = subprocess.Popen(
        buildx.shoald.inside("git", "daemon", "--export-all", "--listen=127.0.0.1", f"--base-path={context}", "--reuseaddr"),
        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
    )  # fmt: skip
    try:
        until(lambda: _is_listening(buildx.shoald, 9418), "the git daemon is listening")
        buildx.build("-t", "cloned", "git://127.0.0.1/r#v1:web")
        assert buildx.output("cloned", "ls", "-A", "/w") == "Dockerfile\nf\n"
        context_flags = ("--build-context", "far=git://127.0.0.1/r?tag=v1&subdir=web")
        buildx.build(
            "-t", "cloned", *context_flags, str(_write_files(context, Dockerfile="FROM busybox\nCOPY --from=far f /\n"))
        )
        assert buildx.output("cloned", "cat", "/f") == "from git"
        baked = buildx.run("buildx", "bake", "git://127.0.0.1/r")
        assert baked.returncode == 0, baked.stderr
        assert buildx.output("baked", "ls", "-A", "/w") == "Dockerfile\nf\n"
        result = buildx.run("build", "git://127.0.0.1/r#nothing")
        assert "failed to fetch git://127.0.0.1/r" in result.stderr
    finally:
        server.terminate()
        server.wait()


def _is_listening(shoald: Daemon, port: int) -> bool:
    return f":{port} " in subprocess.run(shoald.inside("ss", "-ltn"), capture_output=True, text=True, check=True).stdout


def test_ssh_agent_is_forwarded(buildx: Buildx, context: Path, tmp_path: Path) -> None:
    """The mounted socket must reach the agent that buildx creates for the key."""
    key = Ed25519PrivateKey.generate()
    (tmp_path / "key").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()))
    _write_files(context, Dockerfile='FROM busybox\nRUN --mount=type=ssh test -S "$SSH_AUTH_SOCK" && sleep 4444\n')
    client = buildx.start("build", "--ssh", f"default={tmp_path}/key", str(context))
    until(lambda: "sleep\x004444" in command_lines(), "the RUN command has started", timeout=30)
    (socket_path,) = (buildx.shoald.root / "build" / "work").glob("*/agent-0")
    with socket.socket(socket.AF_UNIX) as agent:
        agent.connect(str(socket_path))
        agent.sendall(b"\0\0\0\1\x0b")  # SSH_AGENTC_REQUEST_IDENTITIES
        with agent.makefile("rb") as response:  # the length prefix may arrive on its own
            assert key.public_key().public_bytes_raw() in response.read(int.from_bytes(response.read(4)))
    client.send_signal(signal.SIGINT)
    client.wait(20)


def test_local_and_tar_outputs_are_exported(buildx: Buildx, context: Path, tmp_path: Path) -> None:
    _write_files(context, Dockerfile="FROM scratch\nCOPY a d /x/\n", a="A", d__b="B" * 300_000)
    os.symlink("../a", context / "d/link")
    buildx.build("-o", f"type=local,dest={tmp_path}/out", str(context))
    paths = {str(path.relative_to(tmp_path / "out")) for path in (tmp_path / "out").rglob("*")}
    assert paths == {"x", "x/a", "x/b", "x/link"}
    assert (tmp_path / "out/x/b").read_text() == "B" * 300_000
    buildx.build("-o", f"type=tar,dest={tmp_path}/out.tar", str(context))
    with tarfile.open(tmp_path / "out.tar") as archive:
        assert {name.strip("./") for name in archive.getnames()} - {""} == paths


def test_interrupted_build_is_cleaned_up(buildx: Buildx, context: Path) -> None:
    _write_files(context, Dockerfile="FROM busybox\nRUN sleep 7777\n")
    client = buildx.start("build", str(context))
    until(lambda: "sleep\x007777" in command_lines(), "the RUN command has started", timeout=30)
    client.send_signal(signal.SIGINT)
    client.wait(20)
    until(lambda: "sleep\x007777" not in command_lines(), "the RUN command has exited")
    work = buildx.shoald.root / "build" / "work"
    until(lambda: not list(work.iterdir()), "the builder's work directories are removed")


def test_buildx_inspect_and_ls_show_the_builder(buildx: Buildx) -> None:
    output = buildx.run("buildx", "inspect").stdout
    assert "Status:           running" in output
    assert "linux/amd64" in output
    assert "running" in buildx.run("buildx", "ls").stdout


def test_buildx_du_and_prune(buildx: Buildx, context: Path) -> None:
    buildx.build(
        "-t", "gone", str(_write_files(context, Dockerfile="FROM busybox\nRUN head -c 100000 /dev/zero > /z\n"))
    )
    buildx.shoald.docker("rmi", "gone")
    usage = buildx.run("buildx", "du").stdout
    assert "100kB" in usage or "100" in usage
    assert buildx.run("builder", "prune", "-f", "--filter", "until=1h").returncode == 0
    pruned = buildx.run("builder", "prune", "-af")
    assert pruned.returncode == 0, pruned.stderr
    assert "Total:\t0B" not in pruned.stdout
    assert "Total:\t\t0B" in buildx.run("buildx", "du").stdout
    assert "invalid cache filter" in buildx.run("buildx", "du", "--filter", "odd=1").stderr


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (("--platform", "linux/amd64,linux/arm64"), "platform"),
        (("--cache-to", "type=local,dest=x"), "not supported"),
        (("--cache-from", "type=inline"), "not supported"),
        (("-o", "type=oci,dest=/dev/null"), "not supported"),
        (("--build-arg", "BUILDKIT_SYNTAX=example.com/frontend"), "not supported"),
    ],
)
def test_unsupported_options_are_rejected(
    buildx: Buildx, context: Path, options: tuple[str, ...], message: str
) -> None:
    result = buildx.run("build", *options, str(_write_files(context, Dockerfile="FROM busybox\n")))
    assert result.returncode == 1, result.stderr
    assert message in result.stderr


def test_concurrent_builds(buildx: Buildx, tmp_path: Path) -> None:
    contexts = [
        _write_files(tmp_path / name, Dockerfile=f"FROM busybox\nRUN sleep 1; echo {name} > /n\n")
        for name in ("p", "q")
    ]
    clients = [buildx.start("build", "-t", f"both:{directory.name}", str(directory)) for directory in contexts]
    assert [client.wait(60) for client in clients] == [0, 0]
    assert [buildx.output(f"both:{directory.name}", "cat", "/n") for directory in contexts] == ["p\n", "q\n"]


def test_daemon_shutdown_during_build_is_clean(context: Path, tmp_path: Path) -> None:
    _write_files(context, Dockerfile="FROM busybox\nRUN sleep 5555\n")
    with daemon() as shoald:
        shoald.docker("load", "-i", str(busybox_archive()))
        client = Buildx(shoald, tmp_path).start("build", str(context))
        until(lambda: "sleep\x005555" in command_lines(), "the RUN command has started", timeout=30)
        assert shoald.stop() == 0
        assert client.wait(20) == 1
        assert "sleep\x005555" not in command_lines()
        assert list((shoald.root / "build" / "work").iterdir()) == []
        assert "Traceback" not in shoald.log.read_text()
