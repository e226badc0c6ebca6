"""Tests the endpoint that stores a stack's settings and follows its repository in one transaction."""

import base64
from typing import Any

import pytest

from common.model import Stack, StackVariables
from common.reasons import ERROR_FIELD_HEADER
from tests.harness.api_requests import ALICE, forwarded_headers
from tests.unit.manager.api.api import Api

PATH = "/shoal/v1/cluster/stacks/shop"
CONNECT = f"{PATH}/follow/connect"
URL = "https://git.example/shop.git"


def env_file(name: str, content: bytes) -> dict[str, str]:
    return {"As": name, "FileName": name, "Content": base64.b64encode(content).decode()}


BODY = {
    "Settings": {"URL": URL},
    "EnvFiles": [env_file(".env", "KEY=file\r\nNAME=café\r\n".encode("utf-16")), env_file("web.env", b"URL=db:$KEY")],
    "Set": {".env:KEY": "typed", "MODE": "production"},
    "Strict": True,
}


def assert_nothing_is_stored(manager: Api) -> None:
    view = manager.store.view()
    assert (*view.all(Stack), *view.all(StackVariables)) == ()


async def test_one_transaction_stores_everything(manager: Api) -> None:
    revision = manager.store.view().revision
    assert (await manager.call("POST", CONNECT, BODY))[0] == 204
    assert manager.store.view().revision == revision + 1

    stored = await manager.get(f"{PATH}/variables/values", files="1")
    assert stored["Values"] == {
        ".env:KEY": "typed",
        ".env:NAME": "café",
        "web.env:URL": "db:typed",
        "MODE": "production",
    }
    assert stored["IsStrict"]
    assert (await manager.get(PATH))["Follow"] == {"URL": URL, "Role": "deploy"}


async def test_dry_run_only_reads_the_files(manager: Api) -> None:
    _, result = await manager.call("POST", f"{CONNECT}?dry-run=1", BODY)
    assert result == {"Values": {".env": {"KEY": "file", "NAME": "café"}, "web.env": {"URL": "db:file"}}}
    assert_nothing_is_stored(manager)


@pytest.mark.parametrize(
    ("change", "status", "field"),
    [
        ({"EnvFiles": [env_file(".env", b"A=1"), env_file("web.env", b"B='hush")]}, 400, "EnvFiles.1"),
        ({"EnvFiles": [env_file(".env", b"COMPOSE_FILE=../a.yaml")]}, 400, "EnvFiles.0"),
        ({"EnvFiles": [env_file(".env", b"A=1")] * 51}, 400, None),
        ({"Set": {".env:KEY": "hush" * 20_000}}, 400, "Set.KEY"),
        ({"Set": {"A\nB": "hush"}}, 400, "Set"),
        ({"Settings": {"URL": URL, "User": "nobody"}}, 404, "User"),
        ({"Expected": {"URL": URL}}, 409, None),
    ],
)
async def test_rejection_names_its_field_and_stores_nothing(
    manager: Api, change: dict[str, Any], status: int, field: str | None
) -> None:
    async with manager.client.post(CONNECT, json=BODY | change) as response:
        assert (response.status, response.headers.get(ERROR_FIELD_HEADER)) == (status, field)
        assert "hush" not in await response.text()
    assert_nothing_is_stored(manager)


async def test_strict_setting_is_turned_off_while_variables_are_stored(manager: Api) -> None:
    await manager.call("POST", CONNECT, BODY | {"Strict": False})
    assert await manager.get(f"{PATH}/strict") == {"Strict": False}
    assert (await manager.get(f"{PATH}/variables/values"))["KEY"] == "typed"


@pytest.mark.parametrize("query", ["", "?dry-run=1"])
async def test_deploy_user_is_refused(manager: Api, query: str) -> None:
    status, _ = await manager.call("POST", CONNECT + query, BODY, forwarded_headers(ALICE))
    assert status == 403
