"""Tests the endpoint that imports an uploaded env file."""

import base64
import io
import time
from typing import Any

import msgspec
import pytest

from common.auth.caller import Caller
from common.limits import MAX_ENV_UPLOAD_SIZE
from common.model import StackVariables
from tests.harness.api_requests import ALICE, BOB, forwarded_headers
from tests.unit.manager.api.api import Api

PATH = "/shoal/v1/cluster/stacks/shop/variables"
IMPORT = f"{PATH}/import"
PREVIEW = f"{IMPORT}?dry-run=true"


def upload(content: bytes, **fields: Any) -> dict[str, Any]:
    return {"Content": base64.b64encode(content).decode(), **fields}


async def test_preview_names_the_changes_that_saving_makes(manager: Api) -> None:
    await manager.call("POST", IMPORT, upload(b"KEY=old\nURL=db:$KEY\nSAME=1\nKEPT=1"))
    before = await manager.get(f"{PATH}/values")
    body = upload(b"KEY=hunter2\nSAME=1\nNEW=${KEPT}0", FileName=".env")

    _, preview = await manager.call("POST", PREVIEW, body)
    assert (preview["Added"], preview["Changed"], preview["Unchanged"]) == (["NEW"], ["KEY", "URL"], ["SAME"])
    assert await manager.get(f"{PATH}/values") == before

    assert await manager.call("POST", IMPORT, body) == (200, preview)
    assert await manager.get(f"{PATH}/values") == {**before, "KEY": "hunter2", "URL": "db:hunter2", "NEW": "10"}


async def test_values_reach_neither_the_response_nor_the_audit_log(manager: Api) -> None:
    _, result = await manager.call("POST", IMPORT, upload(b"KEY=hunter2"), forwarded_headers(ALICE))
    async with manager.client.get(
        "/shoal/v1/cluster/audit", params={"since": "1", "until": str(time.time())}
    ) as response:
        audit = await response.text()
    (record,) = manager.store.view().all(StackVariables)
    assert "KEY" in audit
    assert b"hunter2" not in msgspec.msgpack.encode([result, audit, record])
    assert record.unapproved_user == ALICE.name


@pytest.mark.parametrize("path", [PREVIEW, IMPORT])
async def test_only_users_who_read_the_values_can_upload(manager: Api, path: str) -> None:
    users = (ALICE, BOB, Caller("vera", "view"), Caller("prom", "metrics"))
    responses = [await manager.call("POST", path, upload(b"A=1"), forwarded_headers(user)) for user in users]
    assert [status for status, _ in responses] == [200, 403, 403, 403]


async def test_references_see_neither_the_environment_nor_other_stacks(
    manager: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("OUTSIDE", "hunter2")
    await manager.call("POST", PATH.replace("shop", "blog"), {"Set": {"OUTSIDE": "hunter3"}})
    for content in (b"A=$OUTSIDE", b"OUTSIDE"):
        status, _ = await manager.expect_error("POST", IMPORT, upload(content))
        assert status == 400

    await manager.call("POST", IMPORT, upload(b"A=${OUTSIDE:-unset}\nB=${OUTSIDE:+set}"))
    assert await manager.get(f"{PATH}/values") == {"A": "unset", "B": ""}


_DOUBLING = "A0=hunter2\n" + "".join(f"A{n + 1}=$A{n}$A{n}\n" for n in range(60))
_ALL_NAMES = "".join(f"$A{n}" for n in range(50))
_REJECTED = {
    "line 2: unbalanced quotes": b"A=1\nB='hunter2",
    "line 1: the value refers to a variable that is not set": b"A=pa$hunter2",
    "line 2: the value requires a variable": b"A=hunter2\nB=${C:?$A}",
    "line 1: the variable's name contains a space": b"KEY hunter2==",
    "line 2: invalid variable name": b"KEY=wrapped\n9hunter2==",
    "not valid UTF-8": b"A=hunter2\xe9",
    "has no variables to store": b"# nothing",
    "text exceeds 1 MiB": b"#" * (MAX_ENV_UPLOAD_SIZE + 1),
    "interpolated value exceeds": _DOUBLING.encode(),
    "256 KiB in total": b"A=" + b"x" * 60_000 + b"\nB=$A\nC=$A\nD=$A\nE=$A",
    "more than 1000 assignments": b"A=1\n" * 1001,
    "more than 2000 references": "".join(f"A{n}={_ALL_NAMES}\n" for n in range(50)).encode(),
}


@pytest.mark.parametrize("expected", _REJECTED)
async def test_invalid_file_is_rejected_without_its_values(manager: Api, expected: str) -> None:
    for path in (PREVIEW, IMPORT):
        body = io.BytesIO(msgspec.json.encode(upload(_REJECTED[expected])))
        async with manager.client.post(path, data=body) as response:
            message = await response.text()
        assert expected in message
        assert "hunter2" not in message
        assert response.headers["Shoal-Error-Field"] == "Content"
    assert not manager.store.view().count(StackVariables)


async def test_ambiguous_file_name_is_an_error_of_the_target_field(manager: Api) -> None:
    for target in ("api/app.env", "./web/app.env"):
        await manager.call("POST", IMPORT, upload(b"A=1", As=target))
    async with manager.client.post(PREVIEW, json=upload(b"A=2", FileName="app.env")) as response:
        assert "could stand in for api/app.env or web/app.env" in await response.text()
        assert response.headers["Shoal-Error-Field"] == "As"


async def test_pasted_values_of_an_env_file_must_name_it(manager: Api) -> None:
    await manager.call("POST", IMPORT, upload(b"KEY=old", As="app.env"))
    unique = f"{IMPORT}?unique=1"
    async with manager.client.post(unique, json=upload(b"KEY=new")) as response:
        assert "KEY is already a variable of app.env" in await response.text()
        assert response.headers["Shoal-Error-Field"] == "As"

    assert (await manager.post(unique, upload(b"OTHER=1")))["Added"] == ["OTHER"]
    assert (await manager.post(unique, upload(b"KEY=new", As=".env")))["Added"] == ["KEY"]


async def test_script_can_add_a_project_variable_that_an_env_file_also_has(manager: Api) -> None:
    await manager.call("POST", IMPORT, upload(b"KEY=1", As="app.env"))
    assert (await manager.post(IMPORT, upload(b"KEY=1", FileName="production.env")))["Added"] == ["KEY"]
