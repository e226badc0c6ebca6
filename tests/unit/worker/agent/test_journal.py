"""Tests the assignment journal: appending, recovery from crashes and failed writes, and compaction."""

from pathlib import Path

import pytest

from common.model import Secret, SecretSpec, TaskState
from common.protocol.assignment_journal import MIN_APPEND_BUDGET
from common.protocol.wire import Assignments, Complete, Incremental
from tests.harness.tasks import make_assignments, task
from worker.agent.session.assignments import AssignmentSet


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "session" / "assignments"


@pytest.fixture
def assignment_set(path: Path) -> AssignmentSet:
    saved = AssignmentSet(path)
    saved.apply(Complete(sequence=1, assignments=make_assignments(task("a"), task("b"))))
    saved.make_save_callback()()
    return saved


def load_assignments(path: Path) -> Assignments:
    reloaded = AssignmentSet(path)
    reloaded.load()
    return reloaded.current


def add_tasks(assignment_set: AssignmentSet, *names: str, removed: dict[str, list[str]] | None = None) -> None:
    changed = make_assignments(*(task(name) for name in names))
    assignment_set.apply(Incremental(sequence=assignment_set.sequence + 1, changed=changed, removed=removed or {}))


def test_messages_are_appended_and_read_again_in_order(assignment_set: AssignmentSet, path: Path) -> None:
    before = path.read_bytes()
    add_tasks(assignment_set, "c", removed={"tasks": ["a"]})
    add_tasks(assignment_set, "a")
    assignment_set.make_save_callback()()
    assert path.read_bytes().startswith(before)
    assert load_assignments(path) == assignment_set.current
    assert [*assignment_set.current.tasks] == ["b", "c", "a"]


def test_torn_tail_loses_only_the_incomplete_message(assignment_set: AssignmentSet, path: Path) -> None:
    intact_size = len(path.read_bytes())
    add_tasks(assignment_set, "c")
    assignment_set.make_save_callback()()
    data = path.read_bytes()
    for end in range(intact_size, len(data)):
        path.write_bytes(data[:end])
        assert [*load_assignments(path).tasks] == ["a", "b"]


def test_messages_saved_after_a_torn_tail_are_kept(assignment_set: AssignmentSet, path: Path) -> None:
    add_tasks(assignment_set, "c")
    assignment_set.make_save_callback()()
    path.write_bytes(path.read_bytes()[:-3])
    reloaded = AssignmentSet(path)
    reloaded.load()
    add_tasks(reloaded, "d")
    reloaded.make_save_callback()()
    assert [*load_assignments(path).tasks] == ["a", "b", "d"]


def test_next_save_includes_changes_from_a_failed_save(assignment_set: AssignmentSet, path: Path) -> None:
    path.rename(path.with_name("away"))
    add_tasks(assignment_set, "c")
    with pytest.raises(FileNotFoundError):
        assignment_set.make_save_callback()()
    add_tasks(assignment_set, "d")
    assignment_set.make_save_callback()()
    assert [*load_assignments(path).tasks] == ["a", "b", "c", "d"]


def test_journal_size_is_bounded_by_compaction(assignment_set: AssignmentSet, path: Path) -> None:
    largest = 0
    for _ in range(1500):
        assignment_set.apply(
            Incremental(
                sequence=assignment_set.sequence + 1, changed=make_assignments(task("a", desired=TaskState.SHUTDOWN))
            )
        )
        assignment_set.make_save_callback()()
        largest = max(largest, path.stat().st_size)
    assert MIN_APPEND_BUDGET / 2 < largest < 2 * MIN_APPEND_BUDGET
    assert load_assignments(path) == assignment_set.current


def test_secret_or_config_only_change_is_not_written(assignment_set: AssignmentSet, path: Path) -> None:
    before = path.read_bytes()
    secret = Secret(id="s", spec=SecretSpec(name="password", data=b"hunter2"))
    assignment_set.apply(
        Incremental(sequence=2, changed=make_assignments(secrets={"s": secret}), removed={"configs": ["x"]})
    )
    assignment_set.make_save_callback()()
    assert path.read_bytes() == before


def test_complete_set_replaces_the_journal(assignment_set: AssignmentSet, path: Path) -> None:
    add_tasks(assignment_set, "c")
    assignment_set.apply(Complete(sequence=9, assignments=make_assignments(task("z"))))
    assignment_set.make_save_callback()()
    assert [*load_assignments(path).tasks] == ["z"]
    assignment_set.apply(Complete(sequence=10, assignments=Assignments()))
    assignment_set.make_save_callback()()
    assert load_assignments(path) == Assignments()
