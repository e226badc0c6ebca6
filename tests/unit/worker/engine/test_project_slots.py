"""Tests which stopped containers a cleanup has to keep."""

from types import SimpleNamespace

from common.compose.service_names import CONTAINER_NUMBER_LABEL
from common.one_off import ONE_OFF_LABEL
from worker.engine.container.container import SERVICE_LABEL, TASK_LABEL
from worker.engine.container.project_slots import find_held_container_ids
from worker.engine.container.record import ContainerState


def test_only_the_newest_container_of_a_project_slot_is_held() -> None:
    task = {TASK_LABEL: "task", SERVICE_LABEL: "db"}
    labels = {
        "replaced": {**task, CONTAINER_NUMBER_LABEL: "1"},
        "held": {**task, CONTAINER_NUMBER_LABEL: "1"},
        "killed": {**task, CONTAINER_NUMBER_LABEL: "2"},
        "one-off": {**task, CONTAINER_NUMBER_LABEL: "3", ONE_OFF_LABEL: ""},
        "swarm": task,
        "standalone": {},
    }
    containers = [
        SimpleNamespace(
            id=id, labels=labels[id], record=SimpleNamespace(created=age), state=ContainerState(is_held=id != "killed")
        )
        for age, id in enumerate(labels)
    ]
    assert find_held_container_ids(reversed(containers)) == {"held"}
