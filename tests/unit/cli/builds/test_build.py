"""Tests `shoal build`: context sources, secrets, progress output and the request to the daemon."""

import base64
import gzip
import io
import json
import os
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest

from cli.api.errors import CliError
from cli.build.context import BuildContext, open_build_context
from cli.build.request import SECRETS_HEADER, build_secrets_header, parse_build_secret
from cli.main import run_command_line
from cli.show.build import Event, LiveBuildDisplay, PlainBuildDisplay, QuietBuildDisplay
from tests.unit.cli.fake import FakeDaemon, chunked_response


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as opened:
        yield opened


def _write_tree(directory: Path, files: dict[str, str]) -> Path:
    for name, content in files.items():
        path = directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content)
    return directory


def _archive_contents(context: BuildContext) -> dict[str, bytes]:
    """Return the archive's contents by path. Directory paths end in "/"."""
    contents = {}
    with tarfile.open(fileobj=io.BytesIO(b"".join(context.body))) as archive:
        for member in archive:
            file = archive.extractfile(member) if member.isreg() else None
            contents[member.name + "/" * member.isdir()] = file.read() if file else b""
            assert (member.uid, member.gid, member.uname) == (0, 0, "")
            assert not member.pax_headers, "fractional timestamps must not add PAX headers"
    return contents


def test_directory_context_is_archived(tmp_path: Path, stack: ExitStack) -> None:
    _write_tree(tmp_path, {"Dockerfile": "FROM x", "a": "A", "d/b": "B"})
    (tmp_path / "l").symlink_to("a")
    os.link(tmp_path / "a", tmp_path / "z")
    context = open_build_context(str(tmp_path), "", stack)
    assert context.dockerfile == "Dockerfile"
    assert list(_archive_contents(context)) == ["Dockerfile", "a", "d/", "d/b", "l", "z"]


@pytest.mark.parametrize(
    ("ignore", "included"),
    [
        ("d\n", ["a", "e/c"]),
        ("*\n!d/b\n", ["d/b"]),
        ("**/b\n", ["a", "e/c"]),
        ("d/*\n!d/b\n# e\n\n", ["a", "d/b", "e/c"]),
        ("Dockerfile\n.dockerignore\n", ["a", "d/b", "e/c"]),
    ],
)
def test_dockerignore_excludes_files_from_context(
    tmp_path: Path, stack: ExitStack, ignore: str, included: list[str]
) -> None:
    _write_tree(tmp_path, {"Dockerfile": "FROM x", "a": "", "d/b": "", "e/c": "", ".dockerignore": ignore})
    names = _archive_contents(open_build_context(str(tmp_path), "", stack))
    assert [name for name in names if not name.endswith("/")] == sorted([".dockerignore", "Dockerfile", *included])


def test_dockerfile_outside_context_is_sent_but_hidden_from_copy(tmp_path: Path, stack: ExitStack) -> None:
    _write_tree(tmp_path, {"other/File": "FROM y", "ctx/a": "", "ctx/.dockerignore": "b"})
    context = open_build_context(str(tmp_path / "ctx"), str(tmp_path / "other/File"), stack)
    names = _archive_contents(context)
    assert names[context.dockerfile] == b"FROM y"
    assert names[".dockerignore"].decode().split() == ["b", context.dockerfile, ".dockerignore"]


def test_dockerfile_path_is_relative_to_working_directory(
    tmp_path: Path, stack: ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    _write_tree(
        tmp_path, {"ctx/sub/File": "FROM y", "ctx/sub/File.dockerignore": "a", "ctx/a": "", "ctx/.dockerignore": "zzz"}
    )
    monkeypatch.chdir(tmp_path / "ctx" / "sub")
    context = open_build_context("..", "File", stack)
    assert context.dockerfile == "sub/File"
    assert "a" not in _archive_contents(context)


def _set_stdin(monkeypatch: pytest.MonkeyPatch, data: bytes) -> None:
    stream = io.TextIOWrapper(io.BytesIO(data))
    monkeypatch.setattr("sys.stdin", stream)


def test_stdin_context_can_be_a_dockerfile(stack: ExitStack, monkeypatch: pytest.MonkeyPatch) -> None:
    _set_stdin(monkeypatch, b"FROM x\n" * 500)
    assert _archive_contents(open_build_context("-", "", stack)) == {"Dockerfile": b"FROM x\n" * 500}


@pytest.mark.parametrize("compressed", [False, True])
def test_stdin_context_can_be_an_archive(stack: ExitStack, monkeypatch: pytest.MonkeyPatch, compressed: bool) -> None:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        archive.addfile(tarfile.TarInfo("x"))
    data = gzip.compress(buffer.getvalue()) if compressed else buffer.getvalue()
    _set_stdin(monkeypatch, data)
    context = open_build_context("-", "Other", stack)
    assert (b"".join(context.body), context.dockerfile) == (data, "Other")


def test_dockerfile_from_stdin_is_added_to_directory_context(
    tmp_path: Path, stack: ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    _write_tree(tmp_path, {"a": "A"})
    _set_stdin(monkeypatch, b"FROM x")
    context = open_build_context(str(tmp_path), "-", stack)
    names = _archive_contents(context)
    assert (names[context.dockerfile], names["a"]) == (b"FROM x", b"A")


def test_tar_file_context_is_sent_unchanged(tmp_path: Path, stack: ExitStack) -> None:
    with tarfile.open(tmp_path / "c.tar", "w") as archive:
        archive.addfile(tarfile.TarInfo("x"))
    assert b"".join(open_build_context(str(tmp_path / "c.tar"), "", stack).body) == (tmp_path / "c.tar").read_bytes()


@pytest.mark.parametrize(
    ("location", "dockerfile", "message"),
    [
        ("-", "-", "both build context and dockerfile"),
        ("missing", "", 'path "missing" not found'),
        ("text", "", "is not a directory or a tar archive"),
        (".", "gone", "Dockerfile .*gone.* not found"),
        ("https://x/y.tar", "-", "requires a directory or git repository as the main context"),
    ],
)
def test_invalid_context_is_rejected(
    tmp_path: Path, stack: ExitStack, monkeypatch: pytest.MonkeyPatch, location: str, dockerfile: str, message: str
) -> None:
    monkeypatch.chdir(_write_tree(tmp_path, {"text": "no archive"}))
    _set_stdin(monkeypatch, b"FROM x")
    with pytest.raises(CliError, match=message):
        open_build_context(location, dockerfile, stack)


def test_dockerfile_on_stdin_conflicts_with_file_flag(stack: ExitStack, monkeypatch: pytest.MonkeyPatch) -> None:
    _set_stdin(monkeypatch, b"FROM x")
    with pytest.raises(CliError, match="ambiguous"):
        open_build_context("-", "Other", stack)


@pytest.mark.parametrize("names", ["sha1", "sha256"])
def test_git_context_uses_tag_and_subdirectory(
    tmp_path: Path, stack: ExitStack, monkeypatch: pytest.MonkeyPatch, names: str
) -> None:
    """Git really runs, with the URL resolved to a local directory."""
    repository = _write_tree(tmp_path / "r.git", {"Dockerfile": "FROM x", "sub/Dockerfile": "FROM sub", "sub/f": "F"})
    monkeypatch.setattr("cli.build.context.parse_git_url", lambda _: _git_source(repository, "v1", "sub"))
    git = ["git", "-C", str(repository), "-c", "user.name=n", "-c", "user.email=e@x"]
    for command in (["init", "-q", f"--object-format={names}"], ["add", "."], ["commit", "-qm", "m"], ["tag", "v1"]):
        subprocess.run([*git, *command], check=True, capture_output=True)
    names = _archive_contents(open_build_context("address", "", stack))
    assert names == {"Dockerfile": b"FROM sub", "f": b"F"}


def _git_source(repository: Path, reference: str, directory: str):  # type: ignore[no-untyped-def]
    from common.fs.gitsource import GitSource

    return GitSource(str(repository), reference, directory)


def test_git_context_requires_git_executable(stack: ExitStack, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    with pytest.raises(CliError, match="git is not installed"):
        open_build_context("git://x/y", "", stack)


def test_secrets_are_read_from_files_and_environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "f").write_bytes(b"\0geheim")
    monkeypatch.setenv("TOKEN", "abc")
    assert parse_build_secret(f"id=a,src={tmp_path}/f") == ("a", b"\0geheim")
    assert parse_build_secret("id=b,env=TOKEN") == parse_build_secret("type=env,id=b,src=TOKEN") == ("b", b"abc")
    assert parse_build_secret("id=TOKEN") == ("TOKEN", b"abc")
    sent = build_secrets_header([("a", b"\0geheim")])
    assert json.loads(base64.urlsafe_b64decode(sent[SECRETS_HEADER])) == {"a": base64.b64encode(b"\0geheim").decode()}
    assert build_secrets_header([]) == {}


@pytest.mark.parametrize(
    "text", ["src=x", "id=a,env=NOT_SET_HERE", "id=a,src=/nowhere/x", "id=a,type=odd", "id=a,odd=1"]
)
def test_invalid_secret_flags_are_rejected(text: str) -> None:
    with pytest.raises(ValueError, match=r"secret|variable|invalid"):
        parse_build_secret(text)


_STEP = {"id": "1", "text": "RUN x", "stage": "base", "stage_number": 2, "stage_total": 3}
_EVENTS: list[Event] = [
    {"type": "Planned", "steps": [_STEP]},
    {"type": "Started", "step": _STEP},
    {"type": "Log", "step": _STEP, "stream": 1, "data": base64.b64encode(b"one\ntw").decode()},
    {"type": "Log", "step": _STEP, "stream": 1, "data": base64.b64encode(b"o\r2\n").decode()},
    {"type": "Warned", "message": "odd", "line": 3},
]
_DONE, _CACHED = {"type": "Done", "step": _STEP}, {"type": "Cached", "step": _STEP}
_FAILED = {"type": "Failed", "step": _STEP, "message": "it failed", "code": 3}


def test_plain_progress_prints_steps_logs_and_warnings() -> None:
    display = PlainBuildDisplay(io.StringIO())
    for event in [*_EVENTS, _DONE]:
        display.handle_event(event)
    lines = display.out.getvalue().splitlines()  # type: ignore[attr-defined]
    assert [line.rpartition(" ")[2] if " 0." in line else line for line in lines] == [
        "#1 [base 2/3] RUN x", "one", "2", "WARNING: odd (line 3)", "0.0s",
    ]  # fmt: skip


def test_plain_progress_marks_cached_and_failed_steps() -> None:
    display = PlainBuildDisplay(io.StringIO())
    final_log = {"type": "Log", "step": _STEP, "stream": 2, "data": base64.b64encode(b"no end of line").decode()}
    for event in [_EVENTS[1], _CACHED, _DONE, _EVENTS[1], final_log, _FAILED]:
        display.handle_event(event)
    output = display.out.getvalue()  # type: ignore[attr-defined]
    assert "#1 CACHED\n" in output
    assert output.endswith(" no end of line\n#2 ERROR: it failed\n")


def test_quiet_progress_prints_only_failures() -> None:
    display = QuietBuildDisplay(io.StringIO())
    for event in _EVENTS[:4]:
        display.handle_event(event)
    assert display.out.getvalue() == ""  # type: ignore[attr-defined]
    display.handle_event(_FAILED)
    assert " > [base 2/3] RUN x:\none\n2\n" in display.out.getvalue()  # type: ignore[attr-defined]


def test_live_progress_shows_running_and_finished_steps() -> None:
    """The live display also works on a stream that is not a TTY, if the user requests it."""
    display = LiveBuildDisplay(io.StringIO())
    with display.activate():
        for event in [*_EVENTS, _DONE]:
            display.handle_event(event)
    output = display.out.getvalue()  # type: ignore[attr-defined]
    assert f"⋯ [base 2/3] RUN x{' ' * 56} 0.0s\n  │ one\n" in output
    assert "✔ [base 2/3] RUN x" in output.rpartition("\033[J")[2]


def _build_response(*documents: dict[str, object]) -> bytes:
    return chunked_response("".join(json.dumps(document) for document in documents).encode())


def test_build_flags_become_query_parameters(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setenv("FROM_HERE", "here")
    _write_tree(tmp_path / "ctx", {"Dockerfile": "FROM x"})
    daemon = FakeDaemon(tmp_path / "s", {"POST /build": _build_response({"aux": {"ID": "sha256:1"}})})
    line = "build -q -t a -t b:1 --build-arg X=1 --build-arg FROM_HERE --build-arg GONE --label l=v --no-cache --pull"
    line += " --no-cache-filter a,b --no-cache-filter c"
    line += f" --add-host h:1.2.3.4 --cache-from c --network none -m 1g --ulimit nofile=5 --iidfile {tmp_path}/id {tmp_path}/ctx"
    code = run_command_line(["-H", daemon.url, *line.split()])
    daemon.close()
    assert (code, capsys.readouterr().out, (tmp_path / "id").read_text()) == (0, "sha256:1\n", "sha256:1")
    query = parse_qs(urlsplit(daemon.lines[0].split()[1]).query)
    assert query["t"] == ["a", "b:1"]
    assert json.loads(query["buildargs"][0]) == {"X": "1", "FROM_HERE": "here", "GONE": None}
    assert json.loads(query["labels"][0]) == {"l": "v"}
    assert json.loads(query["cachefrom"][0]) == ["c"]
    assert json.loads(query["nocachefilter"][0]) == ["a", "b", "c"]
    assert json.loads(query["ulimits"][0]) == [{"Name": "nofile", "Soft": 5, "Hard": 5}]
    assert (query["nocache"], query["pull"], query["networkmode"], query["memory"]) == (
        ["1"],
        ["1"],
        ["none"],
        [str(1 << 30)],
    )
    assert (query["extrahosts"], query["dockerfile"]) == (["h:1.2.3.4"], ["Dockerfile"])


def test_build_exits_with_code_of_failed_step(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    _write_tree(tmp_path / "ctx", {"Dockerfile": "FROM x"})
    failure = {"errorDetail": {"code": 7, "message": "it failed"}, "error": "it failed"}
    daemon = FakeDaemon(tmp_path / "s", {"POST /build": _build_response(failure)})
    code = run_command_line(["-H", daemon.url, "build", f"{tmp_path}/ctx"])
    daemon.close()
    assert (code, capsys.readouterr().err) == (7, "it failed\n")
