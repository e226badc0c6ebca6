"""Tests the assignment journal: appending, recovery from crashes and failed writes, and compaction."""

from pathlib import Path

import pytest

from common.model import Secret, SecretSpec, TaskState
from common.protocol.wire import Assignments, Complete, Incremental
from tests.harness.tasks import make_assignments, task
from worker.agent.assignments import AssignmentSet
from worker.agent.journal import MIN_APPEND_BUDGET


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "session" / "assignments"


@pytest.fixture
def kept(path: Path) -> AssignmentSet:
    made = AssignmentSet(path)
    made.apply(Complete(sequence=1, assignments=make_assignments(task("a"), task("b"))))
    made.prepare_save()()
    return made


def load_assignments(path: Path) -> Assignments:
    again = AssignmentSet(path)
    again.load()
    return again.current


def add_tasks(kept: AssignmentSet, *names: str, removed: dict[str, list[str]] | None = None) -> None:
    changed = make_assignments(*(task(name) for name in names))
    kept.apply(Incremental(sequence=kept.sequence + 1, changed=changed, removed=removed or {}))


def test_messages_are_appended_and_read_again_in_order(kept: AssignmentSet, path: Path) -> None:
    before = path.read_bytes()
    add_tasks(kept, "c", removed={"tasks": ["a"]})
    add_tasks(kept, "a")
    kept.prepare_save()()
    assert path.read_bytes().startswith(before)
    assert load_assignments(path) == kept.current
    assert [*kept.current.tasks] == ["b", "c", "a"]


def test_torn_tail_loses_only_the_incomplete_message(kept: AssignmentSet, path: Path) -> None:
    whole = len(path.read_bytes())
    add_tasks(kept, "c")
    kept.prepare_save()()
    data = path.read_bytes()
    for end in range(whole, len(data)):
        path.write_bytes(data[:end])
        assert [*load_assignments(path).tasks] == ["a", "b"]


def test_messages_saved_after_a_torn_tail_are_kept(kept: AssignmentSet, path: Path) -> None:
    add_tasks(kept, "c")
    kept.prepare_save()()
    path.write_bytes(path.read_bytes()[:-3])
    again = AssignmentSet(path)
    again.load()
    add_tasks(again, "d")
    again.prepare_save()()
    assert [*load_assignments(path).tasks] == ["a", "b", "d"]


def test_next_save_includes_changes_from_a_failed_save(kept: AssignmentSet, path: Path) -> None:
    path.rename(path.with_name("away"))
    add_tasks(kept, "c")
    with pytest.raises(FileNotFoundError):
        kept.prepare_save()()
    add_tasks(kept, "d")
    kept.prepare_save()()
    assert [*load_assignments(path).tasks] == ["a", "b", "c", "d"]


def test_journal_size_is_bounded_by_compaction(kept: AssignmentSet, path: Path) -> None:
    largest = 0
    for _ in range(1500):
        kept.apply(
            Incremental(sequence=kept.sequence + 1, changed=make_assignments(task("a", desired=TaskState.SHUTDOWN)))
        )
        kept.prepare_save()()
        largest = max(largest, path.stat().st_size)
    assert MIN_APPEND_BUDGET / 2 < largest < 2 * MIN_APPEND_BUDGET
    assert load_assignments(path) == kept.current


def test_secret_or_config_only_change_is_not_written(kept: AssignmentSet, path: Path) -> None:
    before = path.read_bytes()
    secret = Secret(id="s", spec=SecretSpec(name="password", data=b"hunter2"))
    kept.apply(Incremental(sequence=2, changed=make_assignments(secrets={"s": secret}), removed={"configs": ["x"]}))
    kept.prepare_save()()
    assert path.read_bytes() == before


def test_complete_set_replaces_the_journal(kept: AssignmentSet, path: Path) -> None:
    add_tasks(kept, "c")
    kept.apply(Complete(sequence=9, assignments=make_assignments(task("z"))))
    kept.prepare_save()()
    assert [*load_assignments(path).tasks] == ["z"]
    kept.clear()
    kept.prepare_save()()
    assert load_assignments(path) == Assignments()
