"""Tests the file in which `cluster take-over` saves the survivor's secrets and environment."""

import base64
import os
import stat
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cli import consent
from cli.api.errors import SilentExit
from cli.commands.cluster import take_over
from cli.provision.remote import RemoteCommandError
from cli.provision.saved_values import collect_task_values, write_task_values
from common.composefile.dotenv import parse_dotenv
from common.model import ContainerSpec, Task, TaskSpec, TaskState
from common.model.service import SecretReference
from common.protocol.assignment_journal import AssignmentJournal
from common.protocol.wire import Assignments

NOW = datetime(2026, 5, 1, tzinfo=UTC)


@pytest.fixture(autouse=True)
def config_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))


def task(id: str, password: str, age: int = 0) -> Task:
    container = ContainerSpec(env=[f"PASSWORD={password}"], secrets=[SecretReference(secret_name="key")])
    return Task(
        id=id,
        name=f"shop_db.1.{id}",
        spec=TaskSpec(container_spec=container),
        desired_state=TaskState.SHUTDOWN if age else TaskState.RUNNING,
        created_at=NOW - timedelta(hours=age),
    )


def host_with_task(directory: Path) -> Any:
    AssignmentJournal(directory / "journal").save(Assignments(tasks={"t1": task("t1", "hunter2")}), None)
    output = f"Welcome\nfile assignments {base64.b64encode((directory / 'journal').read_bytes()).decode()}"
    return SimpleNamespace(run=lambda _: output)


@pytest.mark.parametrize("value", ["", " a # b ", 'it\'s "$HOME" ${X} $$ \\n \\', "two\nlines\r\n", "é=\t"])
def test_variable_takes_one_line_that_an_import_reads_back(value: str) -> None:
    (line,) = collect_task_values([task("t1", value)], {}).lines
    assert "\n" not in line
    assert parse_dotenv(line.removeprefix("env shop_db "), "-", {"HOME": "/root"}, {}) == {"PASSWORD": value}


def test_current_task_has_the_plain_label_and_older_values_are_kept() -> None:
    tasks = [task("t1", "old", age=2), task("t2", "new", age=1), task("t3", "new")]
    values = collect_task_values(tasks, {"t2/0": b"\0\xff"})
    assert values.lines == ['env shop_db PASSWORD="new"', "secret key AP8=", 'env shop_db@t1 PASSWORD="old"']
    assert values.lost_secrets == []


def test_file_is_private_and_never_overwritten() -> None:
    first = write_task_values(["first"], NOW)
    second = write_task_values(["second"], NOW)
    assert [path.read_text().split()[-1] for path in (first, second)] == ["first", "second"]
    assert stat.S_IMODE(first.stat().st_mode) == 0o600


def test_output_names_the_file_and_the_lost_secrets_but_no_value(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    take_over.save_task_values(host_with_task(tmp_path), yes=True)
    (path,) = (tmp_path / "take-over").iterdir()
    output = capsys.readouterr()
    assert "hunter2" in path.read_text()
    assert (output.out, str(path) in output.err, "hunter2" in output.err) == ("", True, False)
    assert "no longer has these secrets, as after a reboot: key" in output.err


def test_failed_write_stops_a_script_and_leaves_no_partial_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def fail(_: int) -> None:
        raise OSError(28, "No space left on device")

    host = host_with_task(tmp_path)
    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(consent.Stopped, match="No space left on device"):
        take_over.save_task_values(host, yes=False)

    take_over.save_task_values(host, yes=True)
    assert "No space left on device" in capsys.readouterr().err
    assert not [*(tmp_path / "take-over").iterdir()]


def test_interrupted_transfer_asks_on_a_terminal_without_showing_data(monkeypatch: pytest.MonkeyPatch) -> None:
    def run(_: str) -> str:
        raise RemoteCommandError("file assignments AAAA\nfile t1/0 aHVudGVyMg==")

    prompts: list[str] = []
    monkeypatch.setattr(consent, "is_interactive", lambda: True)
    monkeypatch.setattr("builtins.input", lambda prompt: prompts.append(prompt) or "n")
    with pytest.raises(SilentExit):
        take_over.save_task_values(SimpleNamespace(run=run), yes=False)
    assert "saving them failed: the transfer was interrupted\n" in prompts[0]
