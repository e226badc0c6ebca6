"""Tests how kills for memory and failed forks are shown and notified."""

from datetime import timedelta
from typing import Any

from common.auth import caller
from common.model import Receiver, Service, Task, TaskState
from common.model.task import FailedForks, MemoryConsumer, MemoryKills
from manager.api.status.status import PATH
from manager.api.status.summaries import summarize_service
from manager.api.task_messages import task_status_message
from manager.controllers.notifications.notifier import AlertRecorder
from manager.store.base import PutObject
from tests.harness.fault_injection import Shop
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.finding_reports import (
    healthy_shop,  # noqa: F401
    read_alerts,
)

MB = 1 << 20
DEPLOY_USER = caller.Caller("ci", caller.DEPLOY, ("shop",))
NEIGHBOR = MemoryConsumer(name="blog_web", is_service=True, size=400 * MB)


async def change_task(manager: Api, **fields: Any) -> None:
    await manager.store.commit([PutObject(Shop(manager.store.view()).only(Task, **fields))])


async def record_kills(manager: Api, *, age: timedelta = timedelta(0), **fields: Any) -> None:
    await change_task(manager, status__memory_kills=MemoryKills(last_at=manager.store.view().now - age, **fields))


async def read_load_notices(manager: Api) -> list[str]:
    status = await manager.get(PATH, stack="shop")
    assert (status["Level"], status["Problems"]) == ("ok", [])
    return [notice["Text"] for notice in status["Notices"] if notice["Check"] == "load"]


async def read_kills(manager: Api) -> Any:
    return (await manager.get(PATH, stack="shop"))["Services"][0]["MemoryKills"]


async def test_kills_have_one_alert_that_recovers_after_an_hour(manager: Api) -> None:
    recorder = AlertRecorder(manager.context)
    for count, phrase in ((1, "1 process was"), (2, "2 processes were")):
        await record_kills(manager, count=count, limit=20 * MB)
        assert await read_load_notices(manager) == [f"service shop_web: {phrase} killed for memory: the limit is 20MiB"]
        [(_, text, _)] = await read_alerts(manager, recorder)
        assert "killed for memory" in text
        assert len(manager.store.view().get(Receiver, "ops").alerts) == 1

    await record_kills(manager, count=2, limit=20 * MB, age=timedelta(minutes=61))
    assert await read_load_notices(manager) == []
    assert await read_alerts(manager, recorder) == set()


async def test_kills_are_shown_for_a_day(manager: Api) -> None:
    await record_kills(manager, count=2, limit=20 * MB, age=timedelta(hours=23))
    kills = await read_kills(manager)
    assert (kills["Count"], kills["LastCause"]) == (2, "the limit is 20MiB")
    view = manager.store.view()
    assert summarize_service(view, Shop(view).only(Service)).memory_kills.count == 2

    await record_kills(manager, count=2, limit=20 * MB, age=timedelta(hours=25))
    assert await read_kills(manager) is None


async def test_failed_task_is_listed_only_if_its_error_does_not_explain_the_kill(manager: Api) -> None:
    await change_task(manager, status__state=TaskState.FAILED)
    await record_kills(manager, count=1, limit=20 * MB)
    assert await read_kills(manager) is None

    await record_kills(manager, count=1, largest_consumer=NEIGHBOR)
    assert (await read_kills(manager))["LastCause"].endswith("its largest consumer was service blog_web (400MiB)")


async def test_deploy_user_sees_only_consumers_in_the_own_stacks(manager: Api) -> None:
    def read_message() -> str:
        previous = caller.current_caller()
        caller.set_caller(DEPLOY_USER)
        try:
            view = manager.store.view()
            return task_status_message(view, Shop(view).only(Task))
        finally:
            caller.set_caller(previous)

    await record_kills(manager, count=1, largest_consumer=NEIGHBOR)
    assert read_message().endswith("its largest consumer was outside your stacks")

    await record_kills(manager, count=1, largest_consumer=MemoryConsumer(name="shop_web", is_service=True, size=MB))
    assert "service shop_web" in read_message()


async def test_task_at_its_process_limit_is_named_for_an_hour(manager: Api) -> None:
    now = manager.store.view().now
    await change_task(manager, status__failed_forks=FailedForks(count=1, last_at=now, limit=100))
    assert await read_load_notices(manager) == [
        "service shop_web could not start a process or thread: a task has reached its limit of 100"
    ]

    await change_task(manager, status__failed_forks__last_at=now - timedelta(minutes=61))
    assert await read_load_notices(manager) == []
