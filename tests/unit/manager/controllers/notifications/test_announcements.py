"""Tests which successful deploys reach a receiver, and how they are formatted."""

import asyncio
import email.policy
from collections.abc import AsyncIterator
from typing import Any
from unittest.mock import AsyncMock, patch

import msgspec
import pytest
from aiohttp.test_utils import TestClient, TestServer
from msgspec.structs import replace

from common.errors import NoSpace, Unavailable
from common.model import EPOCH, SECOND, Alert, Receiver, Revision, Stack, StackSpec
from common.model.stack import DEPLOYED, DEPLOYING, FAILED, SUCCEEDED, SUPERSEDED, RevisionSource, StackBuild
from manager.api.server import create_local_app
from manager.controllers.notifications import announcements
from manager.controllers.notifications.announcer import ATTEMPTS_BEFORE_SKIP, DeployAnnouncer
from manager.controllers.notifications.destination import NotificationDestination
from manager.controllers.notifications.endpoints import PATH, AlertReceiversApi
from manager.controllers.notifications.formatting import (
    DeployAnnouncement,
    Notification,
    build_deploy_notification,
    build_email,
    build_webhook_request,
)
from manager.controllers.notifications.notifier import AlertNotifier
from manager.controllers.runner import ControllerRunner, run_controllers
from manager.state.stack_policy import StackPolicy
from manager.store.base import DeleteObject, PutObject
from tests.harness.manager import manager
from tests.harness.serving import background_tasks
from tests.harness.wait import eventually
from tests.unit.manager.api.api import Api

HOOK = {"Name": "chat", "Address": "http://127.0.0.1/hook", "Topics": ["deployed"]}
SOURCE = RevisionSource(commit="a" * 40, subject="Fix the cart")


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async with manager() as server:
        app = create_local_app(AlertReceiversApi(server.context).routes(), server.store)
        async with TestClient(TestServer(app)) as client:
            yield Api(server.context, server.store, client)


async def put_stack(api: Api, *statuses: str, id: str = "s", **fields: Any) -> None:
    stack = api.store.view().get(Stack, id) or Stack(id=id, spec=StackSpec(name="shop"))
    revisions = [Revision(number=n, status=each, source=SOURCE, author="ci@host") for n, each in enumerate(statuses, 1)]
    await api.store.commit([PutObject(replace(stack, revisions=revisions, **fields))])


def stored_receiver(api: Api) -> Receiver:
    (receiver,) = api.store.view().all(Receiver)
    return receiver


async def announce_as_new_leader(api: Api) -> list[int]:
    """Return the revisions that a new notifier sends until it is idle."""
    send = AsyncMock()
    notifier = DeployAnnouncer(api.context, send)
    while await notifier.sync(stored_receiver(api).id) is not None:
        pass
    return [call.args[2].deploy.revision for call in send.call_args_list]


async def test_each_later_success_is_announced_once(api: Api) -> None:
    await put_stack(api, SUCCEEDED, DEPLOYING)
    await api.post(PATH, HOOK)
    await put_stack(api, SUCCEEDED, SUCCEEDED, FAILED, SUPERSEDED, SUCCEEDED, DEPLOYING)
    assert await announce_as_new_leader(api) == [2, 5]
    assert await announce_as_new_leader(api) == []
    assert "Announced" not in await api.get(f"{PATH}/chat")


@pytest.mark.parametrize("settings", [{"Topics": []}, {"Topics": ["deploys"]}, {"Stacks": ["blog"]}])
async def test_receiver_must_name_the_topic_and_cover_the_stack(api: Api, settings: dict[str, Any]) -> None:
    await api.post(PATH, HOOK | settings)
    await put_stack(api, SUCCEEDED)
    assert await announce_as_new_leader(api) == []


@pytest.mark.parametrize(("stacks", "expected"), [([], []), (["pr"], [1])])
async def test_preview_is_announced_only_if_named(api: Api, stacks: list[str], expected: list[int]) -> None:
    await api.post(PATH, HOOK | {"Stacks": stacks})
    await put_stack(api, SUCCEEDED)
    with patch.object(announcements, "stack_policy", return_value=StackPolicy(notifies_by_default=False, group="pr")):
        assert await announce_as_new_leader(api) == expected


async def test_running_notifier_announces_the_deploying_user_or_the_commit_author(api: Api) -> None:
    send = AsyncMock()
    await api.post(PATH, HOOK)
    async with background_tasks(run_controllers(api.store, lambda: [DeployAnnouncer(api.context, send)])):
        await put_stack(api, SUCCEEDED)
        await eventually(lambda: stored_receiver(api).announced == {"s": 1})
        build = StackBuild(number=1, source=SOURCE, status=DEPLOYED, revision=2, author="Anna")
        await put_stack(api, SUCCEEDED, SUCCEEDED, builds=[build])
        await eventually(lambda: send.call_count == 2)
    first, second = (call.args[2] for call in send.call_args_list)
    assert first.deploy.author == "ci@host"
    assert second.text == "stack shop: deployed revision 2\n  commit: aaaaaaaaaaaa (Fix the cart)\n  author: Anna"
    assert not stored_receiver(api).alerts  # an older leader could not resolve one with this topic


async def test_history_is_not_replayed_after_an_older_manager_drops_the_position(api: Api) -> None:
    await put_stack(api, SUCCEEDED)
    await api.post(PATH, HOOK)
    await api.store.commit([PutObject(replace(stored_receiver(api), announced=None))])
    assert await announce_as_new_leader(api) == []
    await put_stack(api, SUCCEEDED, SUCCEEDED)
    assert await announce_as_new_leader(api) == [2]


async def test_failed_delivery_is_retried_but_a_failed_commit_sends_nothing_again(api: Api) -> None:
    await api.post(PATH, HOOK)
    await put_stack(api, SUCCEEDED)
    send = AsyncMock(side_effect=[Unavailable("timed out"), "ok"])
    notifier = DeployAnnouncer(api.context, send)
    key = stored_receiver(api).id

    with pytest.raises(Unavailable):
        await notifier.sync(key)
    with patch.object(api.store, "commit", side_effect=NoSpace("full")), pytest.raises(NoSpace):
        await notifier.sync(key)
    await notifier.sync(key)

    first, second = (call.args[2] for call in send.call_args_list)
    assert first.id == second.id
    assert await announce_as_new_leader(api) == []


@pytest.mark.parametrize("hangs", [False, True])
async def test_alerts_pass_a_failing_announcement(api: Api, monkeypatch: pytest.MonkeyPatch, hangs: bool) -> None:
    attempted = asyncio.Event()

    async def send(_form: str, _target: NotificationDestination, message: Notification) -> str:
        if message.type != "deployed":
            return "ok"
        attempted.set()
        if hangs:
            await asyncio.Event().wait()
        raise Unavailable("rejected")

    async def deliver_alert(key: str) -> None:
        alerts = {key: Alert(topic="nodes", text="node is down")}
        await api.store.commit([PutObject(replace(stored_receiver(api), alerts=alerts))])
        await eventually(lambda: stored_receiver(api).alerts[key].notified)

    controllers = [AlertNotifier(api.context, send), DeployAnnouncer(api.context, send)]
    for controller in controllers:
        monkeypatch.setattr(controller, "retry_delays", (900.0, 900.0))
    await api.post(PATH, HOOK | {"Topics": ["deployed", "nodes"], "After": SECOND // 10})
    await put_stack(api, SUCCEEDED)
    error = "" if hangs else "rejected"

    async with background_tasks(run_controllers(api.store, lambda: controllers)):
        await eventually(lambda: attempted.is_set() and stored_receiver(api).error == error)
        await deliver_alert("first")
        await deliver_alert("second")  # it waits for the receiver's delay
    assert stored_receiver(api).error == error  # or else the receiver's own alert would flap


async def test_rejected_announcement_is_retried_until_a_later_one_waits(api: Api) -> None:
    await api.post(PATH, HOOK)
    await put_stack(api, SUCCEEDED)
    send = AsyncMock(side_effect=Unavailable("rejected"))
    runner = ControllerRunner(api.store, DeployAnnouncer(api.context, send), lambda *_: None)
    key = stored_receiver(api).id
    for _ in range(ATTEMPTS_BEFORE_SKIP + 1):
        await runner.sync(key)
    assert (send.call_count, stored_receiver(api).error) == (ATTEMPTS_BEFORE_SKIP + 1, "rejected")

    send.reset_mock(side_effect=True)
    await put_stack(api, SUCCEEDED, SUCCEEDED)
    while await runner.sync(key) == 0:
        pass
    assert [call.args[2].deploy.revision for call in send.call_args_list] == [2]
    assert not stored_receiver(api).error


async def test_removed_stack_leaves_no_state_and_its_successor_is_announced(api: Api) -> None:
    await put_stack(api, SUCCEEDED, SUCCEEDED)
    await api.post(PATH, HOOK)
    (stack,) = api.store.view().all(Stack)
    await api.store.commit([DeleteObject(stack), PutObject(replace(stored_receiver(api), error="timed out"))])
    assert await announce_as_new_leader(api) == []
    assert stored_receiver(api).error  # only a delivery shows that the receiver works again

    await put_stack(api, SUCCEEDED, id="successor")
    assert await announce_as_new_leader(api) == [1]
    assert stored_receiver(api).announced == {"successor": 1}


def test_commit_text_stays_text_in_every_format() -> None:
    markup = "``` <!channel> <http://a|b>\r\nBcc: a@b\u2028  address: =?utf-8?q?x?="
    deploy = DeployAnnouncement(
        stack="shop", revision=1, commit="a" * 40, subject=markup, author=markup, addresses=["https://shop.test"]
    )
    message = build_deploy_notification("r", "s", deploy, "c", "m1", EPOCH)
    target = NotificationDestination(address="http://127.0.0.1/topic", sender="a@b", to=["c@d"])
    assert message.text.splitlines()[3:] == ["  address: https://shop.test"]

    _, chat = build_webhook_request("slack", target, message)
    assert chat["text"].count("`") == 6
    assert "<" not in chat["text"]

    _, ntfy = build_webhook_request("ntfy", target, message)
    assert {*ntfy} == {"topic", "title", "message", "priority", "tags"}  # without `markdown`, it is plain text

    mail = email.message_from_bytes(build_email(target, message), policy=email.policy.default)
    assert (mail["Subject"], mail["Bcc"]) == ("Shoal: stack shop: deployed revision 1", None)
    assert mail.get_content_type() == "text/plain"

    payload = msgspec.to_builtins(build_webhook_request("webhook", target, message)[1])
    assert (payload["Type"], payload["Faults"], payload["Deploy"]["Subject"]) == ("deployed", (), markup)


def test_localhost_names_are_in_the_payload_but_not_in_the_text() -> None:
    addresses = ["https://shop.test", "http://app.shop.localhost:8080"]
    deploy = DeployAnnouncement(stack="shop", revision=1, addresses=addresses)
    message = build_deploy_notification("r", "s", deploy, "c", "m1", EPOCH)
    assert message.text.splitlines()[1:] == ["  address: https://shop.test"]
    assert message.deploy.addresses == addresses
