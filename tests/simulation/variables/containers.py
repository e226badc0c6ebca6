"""Inspects, stops and starts the containers of a checkout's stack."""

from msgspec.structs import replace

from common.model import Task, TaskState
from common.protocol import task_start
from common.reasons import Reason
from manager.state.tasks.slots import should_task_run
from manager.store.base import PutObject
from tests.simulation.variables.checkout import Checkout


def live_tasks(laptop: Checkout, name: str = "db") -> list[Task]:
    tasks = laptop.cluster.world.view.find(Task, "service", laptop.service(name)["ID"])
    return sorted(filter(should_task_run, tasks), key=lambda task: task.slot)


def read_status(laptop: Checkout) -> str:
    return " ".join(laptop.shoal("status").split())


def docker_stop(laptop: Checkout, *tasks: Task, state: TaskState = TaskState.FAILED) -> None:
    world = laptop.cluster.world
    for task in tasks:
        current = world.view.get(Task, task.id)
        status = replace(current.status, state=state, timestamp=world.now).with_reason(Reason.STOPPED_BY_USER)
        world.commit(PutObject(replace(current, status=status)))
    laptop.cluster.wait(60)


def docker_start(laptop: Checkout, task: Task) -> None:
    for _ in range(2):  # a node repeats the request
        laptop.cluster.post(task_start.PATH.format(id=task.service_id, task=task.id), None)
    laptop.cluster.wait(10)
