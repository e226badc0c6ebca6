"""Tests where the notices of the topic `load` appear, and that managers of 0.8.0 never get their alerts."""

from typing import Any
from unittest.mock import Mock

import pytest

from common.auth.caller import Caller
from common.model import Node, Service
from common.model.overload import CPU, MEMORY_LIMIT, Overload
from common.protocol.checkup import CLUSTER_CHECKUP_PATH
from manager.api.status.status import PATH
from manager.controllers.notifications import active_alerts
from manager.controllers.notifications.notifier import AlertRecorder
from manager.store.base import PutObject
from tests.harness.api_requests import forwarded_headers
from tests.harness.fault_injection import SECOND_NODE, Shop, changed
from tests.unit.manager.api.api import NODE, Api
from tests.unit.manager.api.finding_reports import healthy_shop, read_alerts  # noqa: F401

CONSUMER = "service blog_web"


async def update_node(manager: Api, node_id: str, **fields: Any) -> None:
    await manager.store.commit([PutObject(changed(manager.store.view().get(Node, node_id), **fields))])


async def overload_node(manager: Api, node_id: str) -> None:
    overload = Overload(since=manager.store.view().now, percent=97, consumer=CONSUMER)
    await update_node(manager, node_id, overloads={CPU: overload})


async def read_notices(manager: Api, **options: Any) -> dict[str, str]:
    _, status = await manager.call("GET", PATH, **options)
    return {each["Subject"]: each["Text"] for each in status["Notices"] if each["Check"] == "load"}


async def test_overloads_are_notices_that_reach_receivers(manager: Api) -> None:
    shop = Shop(manager.store.view())
    near_limit = shop.only(Service, overloads={MEMORY_LIMIT: Overload(since=shop.now, percent=95)})
    await manager.store.commit([PutObject(near_limit)])
    await overload_node(manager, NODE)
    await overload_node(manager, SECOND_NODE)

    notices = await read_notices(manager)
    assert {*notices} == {"shop_web", "first", SECOND_NODE}
    assert notices["first"].endswith(f"(97% when detected); the largest consumer is {CONSUMER}")
    assert (await manager.get(PATH))["Level"] == "ok"
    assert {text for _, text, _ in await read_alerts(manager, AlertRecorder(manager.context))} == {*notices.values()}
    assert CONSUMER in str(await manager.post(CLUSTER_CHECKUP_PATH, {}))
    assert await read_notices(manager, stack="shop") == {name: notices[name] for name in ("shop_web", "first")}


async def test_deploy_user_does_not_learn_of_other_stacks(manager: Api) -> None:
    await overload_node(manager, NODE)
    headers = forwarded_headers(Caller("bob", "deploy", ("shop",)))

    assert (await read_notices(manager, headers=headers))["first"].endswith("(97% when detected)")
    assert CONSUMER not in str(await manager.get("/nodes"))
    assert await read_notices(manager, headers=forwarded_headers(Caller("eve", "deploy", ("wiki",)))) == {}


async def test_alert_of_a_node_that_is_down_does_not_recover(manager: Api) -> None:
    await overload_node(manager, SECOND_NODE)
    alerts = await read_alerts(manager, AlertRecorder(manager.context))
    await update_node(manager, SECOND_NODE, status__state="down")

    assert await read_notices(manager) == {}
    assert alerts < await read_alerts(manager, AlertRecorder(manager.context))


async def test_new_leader_resolves_no_alert_before_it_has_checked_its_subject(
    manager: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    await overload_node(manager, SECOND_NODE)
    alerts = await read_alerts(manager, AlertRecorder(manager.context))

    monkeypatch.setattr(active_alerts, "BATCH_SIZE", 1)
    assert await read_alerts(manager, AlertRecorder(manager.context)) == alerts != set()


async def test_lasting_notice_is_not_checked_on_every_poll(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    await overload_node(manager, SECOND_NODE)
    tracker = active_alerts.AlertTracker(manager.context)
    alerts = tracker.current_alerts()

    load_notices = Mock(return_value=[])
    monkeypatch.setattr(tracker, "_advance_sweep", lambda _: None)
    monkeypatch.setattr(active_alerts, "load_notices", load_notices)
    assert tracker.current_alerts() == alerts != {}
    load_notices.assert_not_called()


async def test_no_alert_starts_or_recovers_because_of_an_older_manager(manager: Api) -> None:
    async def count_alerts_with_manager(version: str) -> int:
        await update_node(
            manager, SECOND_NODE, spec__role="manager", description__engine__engine_version=f"29+shoal.{version}"
        )
        return len(await read_alerts(manager, AlertRecorder(manager.context)))

    await overload_node(manager, NODE)
    assert [await count_alerts_with_manager(version) for version in ("0.8.0", "0.9.0", "0.8.0")] == [0, 1, 1]
