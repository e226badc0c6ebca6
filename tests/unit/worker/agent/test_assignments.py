"""Tests the worker's assignment set: sequencing, persistence without secrets, and the digest shared with managers."""

from pathlib import Path

import msgspec
import pytest

from common.model import Secret, SecretSpec, TaskState, TaskStatus
from common.protocol.wire import (
    Assignments,
    Complete,
    Incremental,
    ServiceCredentials,
    assignments_digest,
    is_digest_mismatch,
)
from tests.harness.tasks import make_assignments, network, task
from worker.agent.session.assignments import AssignmentSequenceGap, AssignmentSet

SECRET = Secret(id="s", spec=SecretSpec(name="password", data=b"hunter2"))


@pytest.fixture
def assignment_set(tmp_path: Path) -> AssignmentSet:
    return AssignmentSet(tmp_path / "session" / "assignments")


def test_incremental_message_updates_and_removes_assignments(assignment_set: AssignmentSet) -> None:
    assignment_set.apply(
        Complete(sequence=5, assignments=make_assignments(task("a"), task("b"), networks={"n": network("n")}))
    )
    changed = make_assignments(task("b", desired=TaskState.SHUTDOWN), task("c"))
    assignment_set.apply(
        Incremental(sequence=6, changed=changed, removed={"tasks": ["a", "unknown"], "networks": ["n"]})
    )
    assert list(assignment_set.current.tasks) == ["b", "c"]
    assert assignment_set.current.tasks["b"].desired_state is TaskState.SHUTDOWN
    assert assignment_set.current.networks == {}


@pytest.mark.parametrize("sequence", [5, 7])
def test_sequence_gap_raises(assignment_set: AssignmentSet, sequence: int) -> None:
    assignment_set.apply(Complete(sequence=5, assignments=Assignments()))
    with pytest.raises(AssignmentSequenceGap):
        assignment_set.apply(Incremental(sequence=sequence))


def test_new_session_accepts_any_sequence_number(assignment_set: AssignmentSet) -> None:
    assert assignment_set.apply(Complete(sequence=5, assignments=make_assignments(task()))) is True
    assert assignment_set.apply(Incremental(sequence=6)) is False
    assignment_set.begin_session()
    assert assignment_set.apply(Incremental(sequence=1)) is True
    assert list(assignment_set.current.tasks) == ["t1"]


def test_secrets_never_reach_the_disk(assignment_set: AssignmentSet, tmp_path: Path) -> None:
    credentials = ServiceCredentials(id="web", header="hunter2")
    assignments = msgspec.structs.replace(
        make_assignments(task(), secrets={"s": SECRET}), accounts={"web": credentials}
    )
    assignment_set.apply(Complete(sequence=1, assignments=assignments))
    assignment_set.make_save_callback()()
    files = [path for path in tmp_path.rglob("*") if path.is_file()]
    assert len(files) == 1
    assert b"hunter2" not in files[0].read_bytes()


def test_loaded_assignments_are_unconfirmed_and_have_no_digest(assignment_set: AssignmentSet, tmp_path: Path) -> None:
    assignment_set.apply(Complete(sequence=1, assignments=make_assignments(task(), secrets={"s": SECRET})))
    assignment_set.make_save_callback()()
    reloaded = AssignmentSet(tmp_path / "session" / "assignments")
    reloaded.load()
    assert reloaded.current.tasks == assignment_set.current.tasks
    assert (reloaded.confirmed, reloaded.digest()) == (False, "")


def test_a_torn_file_counts_as_empty(assignment_set: AssignmentSet, tmp_path: Path) -> None:
    assignment_set.apply(Complete(sequence=1, assignments=make_assignments(task())))
    assignment_set.make_save_callback()()
    path = tmp_path / "session" / "assignments"
    path.write_bytes(path.read_bytes()[:20])
    assignment_set.load()
    assert assignment_set.current == Assignments()


def test_digest_ignores_task_status_and_order() -> None:
    reported = msgspec.structs.replace(task(), status=TaskStatus(state=TaskState.RUNNING))
    assert assignments_digest(make_assignments(task())) == assignments_digest(make_assignments(reported))
    assert assignments_digest(make_assignments(task("a"), task("b"))) == assignments_digest(
        make_assignments(task("b"), task("a"))
    )
    assert assignments_digest(make_assignments(task())) != assignments_digest(
        make_assignments(task(desired=TaskState.SHUTDOWN))
    )


def test_only_a_digest_of_the_same_release_is_compared() -> None:
    own = assignments_digest(make_assignments(task("a")))
    other = assignments_digest(make_assignments(task("b")))
    _, _, checksum = other.partition(":")

    assert is_digest_mismatch(other, own)
    for digest in (own, "", checksum, f"0.0.1:{checksum}"):
        assert not is_digest_mismatch(digest, own)
