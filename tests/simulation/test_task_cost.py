"""Counts the work that the control loops do per task, and checks that skipping task changes loses nothing."""

from collections import Counter
from itertools import product

import pytest
from msgspec.structs import replace

from common.model import ServiceMode, ServiceSpec, Task, TaskState, TaskStatus, Version
from common.model.service import Replicated
from manager.loops.all import create_control_loops
from manager.loops.base import TaskEvent, classify_task_change
from manager.loops.networks import allocator
from manager.loops.tasks.reaper import TaskReaper
from manager.state.tasks.slots import new_task
from manager.store.base import ObjectChange, PutObject
from tests.simulation.cluster import Simulation, template

REPLICAS = 20


def count_calls(monkeypatch: pytest.MonkeyPatch, calls: Counter[str], owner: object, name: str) -> None:
    function = getattr(owner, name)

    def counted(*args: object) -> object:
        calls[name] += 1
        return function(*args)

    monkeypatch.setattr(owner, name, counted)


def start_service(replicas: int) -> Simulation:
    cluster = Simulation()
    cluster.add_node("n1")
    mode = ServiceMode(replicated=Replicated(replicas=replicas))
    cluster.create("web", ServiceSpec(name="web", mode=mode, task_template=template()))
    cluster.work()
    assert len(cluster.running("web")) == replicas
    return cluster


@pytest.mark.parametrize(
    ("owner", "name", "per_task"),
    [(TaskReaper, "keys", 1), (TaskReaper, "reconcile", 0), (allocator, "is_endpoint_allocated", 0)],
)
def test_calls_per_started_task(monkeypatch: pytest.MonkeyPatch, owner: object, name: str, per_task: int) -> None:
    calls: Counter[str] = Counter()
    count_calls(monkeypatch, calls, owner, name)
    start_service(1)
    for_one = calls.pop(name)
    start_service(1 + REPLICAS)
    assert calls[name] - for_one == per_task * REPLICAS


def test_task_created_after_its_service_was_deleted_is_removed() -> None:
    cluster = start_service(0)
    late = new_task(cluster.service("web"), "late", slot=1)
    cluster.remove("web")
    cluster.settle()
    cluster.commit(PutObject(late))
    cluster.settle()
    assert cluster.view.get(Task, "late") is None


def test_loops_have_no_keys_for_the_task_events_that_they_skip() -> None:
    statuses = [
        TaskStatus(state=state, **fields) for state in TaskState for fields in ({}, {"err": "x", "healthy": False})
    ]
    tasks = (
        Task(id="t", service_id="s", slot=slot, job_iteration=run, desired_state=TaskState.RUNNING)
        for slot, run in ((1, None), (0, None), (1, Version(index=1)))
    )
    loops = [loop for loop in create_control_loops() if TaskEvent.LIFECYCLE in loop.kinds]
    for task, old, new in product(tasks, statuses, statuses):
        change = ObjectChange(replace(task, status=old), replace(task, status=new))
        for loop in loops:
            if classify_task_change(change) not in loop.kinds:
                loop.keys(ObjectChange(None, change.before))
                assert not loop.keys(change), (loop.name, old, new)
