"""Tests the notification receiver API: validation and protection of secrets."""

from collections.abc import AsyncIterator

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from common.model import Receiver, Stack, StackSpec
from manager.api.server import create_local_app
from manager.controllers.notifications.endpoints import MAX_RECEIVERS, PATH, AlertReceiversApi
from manager.store.base import PutObject
from tests.harness.manager import Manager, manager
from tests.unit.manager.api.api import Api

HOOK = {"Name": "ops", "Address": "https://example.com/secret-path?auth=secret-query", "Password": "secret-word"}


@pytest.fixture
async def server() -> AsyncIterator[Manager]:
    async with manager() as instance:
        yield instance


@pytest.fixture
async def api(server: Manager) -> AsyncIterator[Api]:
    app = create_local_app(AlertReceiversApi(server.context).routes(), server.store)
    async with TestClient(TestServer(app)) as client:
        yield Api(server.context, server.store, client)


async def test_receiver_address_is_encrypted_and_never_returned(api: Api) -> None:
    await api.post(PATH, HOOK)
    (listed,) = await api.get(PATH)
    assert listed == await api.get(f"{PATH}/ops")
    assert (listed["Server"], listed["Spec"]["Form"]) == ("https://example.com", "webhook")
    (stored,) = api.store.view().all(Receiver)
    assert "secret" not in f"{listed}{stored}"
    assert await api.call("DELETE", f"{PATH}/ops") == (204, None)
    assert await api.get(PATH) == []


async def test_invalid_receiver_is_rejected_without_leaking_secrets(api: Api) -> None:
    await api.post(PATH, HOOK)
    for body, status, reason in (
        (HOOK, 409, "receiver ops already exists"),
        (HOOK | {"Name": "a b"}, 400, "invalid receiver name 'a b'"),
        (HOOK | {"Name": "b", "Topics": ["news"]}, 400, "unknown topic 'news': valid topics are services, nodes"),
        (HOOK | {"Name": "b", "Form": "fax"}, 400, "invalid notification format 'fax'"),
        (HOOK | {"Name": "b", "Form": "mail"}, 400, "the mail format requires an smtp://"),
        (HOOK | {"Name": "b", "Stacks": ["a/b"]}, 400, "stack"),
        (HOOK | {"Name": "b", "Form": "heartbeat", "Topics": ["nodes"]}, 400, "gets no alerts"),
        (HOOK | {"Name": "b", "After": -1}, 400, "24 hours"),
    ):
        actual_status, message = await api.expect_error("POST", PATH, body)
        assert (actual_status, reason in message) == (status, True), message
        assert "secret" not in message
    for number in range(1, MAX_RECEIVERS):
        await api.post(PATH, HOOK | {"Name": f"n{number}"})
    assert (await api.expect_error("POST", PATH, HOOK | {"Name": "more"}))[0] == 409


async def test_error_names_the_field_at_fault(api: Api) -> None:
    mail = {"Name": "ops", "Address": "smtp://127.0.0.1", "From": "a@b", "To": ["c@d"]}
    invalid = {"Name": "a b", "Address": "x", "From": "x", "To": [], "Form": "x", "Topics": ["x"], "Stacks": ["a/b"]}
    for field, value in invalid.items():
        async with api.client.post(PATH, json={**mail, field: value}) as response:
            assert response.headers["Shoal-Error-Field"] == field


async def test_result_of_a_test_becomes_the_delivery_status(api: Api) -> None:
    statuses = [200, 500]

    async def respond(_: web.Request) -> web.Response:
        return web.Response(status=statuses.pop())

    app = web.Application()
    app.router.add_post("/hook", respond)
    async with TestServer(app) as hook:
        await api.post(PATH, {"Name": "ops", "Address": str(hook.make_url("/hook"))})
        await api.expect_error("POST", f"{PATH}/ops/test")
        failed = await api.get(f"{PATH}/ops")
        assert "500" in failed["Trouble"]
        assert "LastSuccessAt" not in failed

        await api.post(f"{PATH}/ops/test", {})
        recovered = await api.get(f"{PATH}/ops")
        assert not recovered["Trouble"]
        assert recovered["LastSuccessAt"]


async def test_unknown_stack_is_a_warning_unless_the_request_means_known_ones(api: Api) -> None:
    await api.store.commit([PutObject(Stack(id="s", spec=StackSpec(name="shop")))])
    text = "the cluster has no stack or preview group shpo: did you mean 'shop'?"
    assert await api.expect_error("POST", f"{PATH}?known-stacks=1", HOOK | {"Stacks": ["shpo"]}) == (400, text)
    assert (await api.post(PATH, HOOK | {"Stacks": ["shpo"]}))["Warnings"] == [text]
    assert (await api.post(f"{PATH}?known-stacks=1", HOOK | {"Name": "b", "Stacks": ["shop"]}))["Warnings"] == []
