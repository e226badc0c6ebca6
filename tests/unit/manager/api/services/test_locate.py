"""Tests resolving a container name or ID to a task."""

from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL, STACK_LABEL
from common.errors import InvalidArgument
from common.model import ContainerSpec, Service, ServiceSpec, Task, TaskSpec, TaskState, TaskStatus
from common.model.task import ContainerStatus
from manager.api.services.locate import resolve_task
from manager.state.scoped_view import StackScopedView
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store

OLD, NEW, GLOBAL_TASK, PENDING_TASK = "0a" * 12, "0b" * 12, "0a" * 6 + "0c" * 6, "0d" * 12


def task(id: str, service: str, slot: int, container: str, *, live: bool = True) -> Task:
    return Task(
        id=id,
        service_id=service,
        slot=slot,
        node_id="n1",
        name=f"{service}.{slot or 'n1'}.{id}",
        created_at=datetime(2026, 1, 1, tzinfo=UTC),
        desired_state=TaskState.RUNNING if live else TaskState.SHUTDOWN,
        status=TaskStatus(container_status=ContainerStatus(container_id=container) if container else None),
    )


async def test_a_container_is_found_by_each_of_its_names() -> None:
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit(
            [
                *(PutObject(Service(id=name, spec=ServiceSpec(name=name))) for name in ("web", "shop.all")),
                PutObject(task(NEW, "web", 1, "e1" * 32)),
                PutObject(task(OLD, "web", 1, "e2" * 32, live=False)),
                PutObject(task(PENDING_TASK, "web", 2, "")),
                PutObject(task(GLOBAL_TASK, "shop.all", 0, "e3" * 32)),
            ]
        )
        view = store.view()

        def resolve_task_id(name: str) -> str | None:
            task = resolve_task(view, name)
            return task.id if task is not None else None

        assert resolve_task_id("web.1") == resolve_task_id("/web.1") == NEW
        assert resolve_task_id("shop.all.n1") == GLOBAL_TASK
        for id, name, container in ((OLD, f"web.1.{OLD}", "e2" * 32), (NEW, f"web.1.{NEW}", "e1" * 32)):
            assert (
                resolve_task_id(id)
                == resolve_task_id(name)
                == resolve_task_id(container)
                == resolve_task_id(container[:12])
                == id
            )
        for name in (
            "",
            "web",
            "web.",
            ".1",
            "web.2",
            "web.3",
            "Web.1",
            PENDING_TASK,
            f"other.1.{NEW}",
            "e1e1",
            "e1" * 33,
        ):
            assert resolve_task_id(name) is None, name
        with pytest.raises(InvalidArgument, match=r"is ambiguous \(2 task containers match\)"):
            resolve_task_id(OLD[:12])


def named_service(id: str, stack: str, container_name: str = "") -> PutObject:
    template = TaskSpec(container_spec=ContainerSpec(container_name=container_name))
    labels = {STACK_LABEL: stack, COMPOSE_MODE_LABEL: "true"}
    return PutObject(Service(id=id, spec=ServiceSpec(name=id, labels=labels, task_template=template)))


def running_task(id: str, service: str, slot: int = 1) -> PutObject:
    created = task(id, service, slot, id)
    return PutObject(replace(created, status=replace(created.status, state=TaskState.RUNNING)))


async def test_compose_container_names_resolve_within_the_callers_stacks() -> None:
    async with open_store(InMemoryConsensusLog()) as store:
        services = [named_service("shop_db", "shop", "postgres"), named_service("shop_web", "shop")]
        tasks = [PutObject(task(OLD, "shop_db", 1, OLD, live=False)), running_task(NEW, "shop_db")]
        await store.commit([*services, *tasks, running_task("w1", "shop_web", 1), running_task("w2", "shop_web", 2)])
        for name, id in {"postgres": NEW, "/postgres": NEW, "shop-web-2": "w2"}.items():
            assert resolve_task(store.view(), name) == store.view().get(Task, id)
            assert resolve_task(StackScopedView(store.view(), ["blog"]), name) is None
        for name in ("shop-web-3", "shop-db-1", "shop-web", "post"):
            assert resolve_task(store.view(), name) is None

        await store.commit([named_service("blog_db", "blog", "postgres"), running_task("b1", "blog_db")])
        with pytest.raises(InvalidArgument, match=r"postgres is ambiguous: use one of blog_db\.1, shop_db\.1"):
            resolve_task(store.view(), "postgres")
