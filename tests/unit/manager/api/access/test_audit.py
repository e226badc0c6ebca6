"""Tests the manager's audit log."""

import asyncio
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from common.auth.caller import Caller, caller_headers, current_caller, set_caller
from common.model import Node, NodeDescription
from common.protocol import access_audit
from common.protocol.access_audit import Access, AccessReport, UserAccess
from manager.store.base import DeleteObject, PutObject
from tests.unit.manager.api.api import Api

AUDIT = "/shoal/v1/cluster/audit"
SECRET = "cGFzc3dvcmQ="
SERVICE = {
    "Name": "web",
    "TaskTemplate": {"ContainerSpec": {"Image": "nginx", "Env": ["TOKEN=hidden"]}},
    "Mode": {"Replicated": {"Replicas": 1}},
}


def headers_for_user(name: str, role: str = "admin", address: str = "") -> dict[str, str]:
    before = current_caller()
    set_caller(Caller(name, role, address=address))
    try:
        return caller_headers()
    finally:
        set_caller(before)


async def read_audit_log(manager: Api, **query: str) -> list[dict[str, Any]]:
    params = {"since": "0", "until": "0s", **query}
    async with manager.client.get(AUDIT, params=params, headers=headers_for_user("root")) as response:
        assert response.status == 200, await response.text()
        return [msgspec.json.decode(line) for line in (await response.text()).splitlines()]


async def create_and_update_service(manager: Api) -> str:
    """Create a service as anna, update it as bert, and return its ID."""
    anna, bert = headers_for_user("anna", address="10.0.0.7"), headers_for_user("bert")
    id: str = (await manager.post("/services/create", SERVICE, anna))["ID"]
    index = (await manager.get(f"/services/{id}"))["Version"]["Index"]
    new = msgspec.json.decode(msgspec.json.encode(SERVICE))
    new["TaskTemplate"]["ContainerSpec"] |= {"Image": "nginx:2", "Env": ["TOKEN=other"]}
    new["Mode"]["Replicated"]["Replicas"] = 3
    await manager.post(f"/services/{id}/update", new, bert, version=str(index))
    return id


@pytest.mark.parametrize(("action", "field"), [("maintenance", "Maintenance"), ("stop", "Stopped")])
async def test_state_outside_the_spec_is_audited(manager: Api, action: str, field: str) -> None:
    await manager.post("/services/create", SERVICE | {"Labels": {"shoal.web": "shop.internal:80"}})
    await manager.call("POST", f"/shoal/v1/cluster/services/web/{action}", headers=headers_for_user("anna"))
    (record,) = await read_audit_log(manager)
    assert [each["Fields"] for each in record["Objects"]] == [[field]]


async def test_record_has_user_address_and_changed_fields(manager: Api) -> None:
    id = await create_and_update_service(manager)
    await manager.call("DELETE", f"/services/{id}", headers=headers_for_user("anna"))
    first, second, third = await read_audit_log(manager)
    assert (first["User"], first["Role"], first["Address"]) == ("anna", "admin", "10.0.0.7")
    assert first["Action"] == "POST /services/create"
    assert first["Objects"] == [{"Kind": "service", "ID": id, "Name": "web", "Action": "create", "Fields": []}]
    assert (second["User"], second["Address"]) == ("bert", "")
    assert second["Objects"][0]["Fields"] == [
        "TaskTemplate.ContainerSpec.Image",
        "TaskTemplate.ContainerSpec.Env",
        "Mode.Replicated.Replicas",
    ]
    assert [entry["Action"] for entry in third["Objects"]] == ["remove"]
    assert first["Revision"] < second["Revision"] < third["Revision"]
    assert first["Time"] < second["Time"] < third["Time"]


async def test_record_keeps_name_of_removed_manager(manager: Api) -> None:
    (node,) = manager.store.view().all(Node)
    await manager.store.commit([PutObject(replace(node, description=NodeDescription(hostname="manager1")))])
    await manager.post("/services/create", SERVICE, headers_for_user("anna"))
    await manager.store.commit([DeleteObject(node) for node in manager.store.view().all(Node)])
    assert [entry["Node"] for entry in await read_audit_log(manager)] == ["manager1"]


async def test_secret_values_are_not_recorded(manager: Api) -> None:
    await create_and_update_service(manager)
    await manager.post("/secrets/create", {"Name": "key", "Data": SECRET}, headers_for_user("anna"))
    api_output = str(await read_audit_log(manager))
    stored = b"".join(entry.record for entry in manager.store.audit_entries())
    assert "key" in api_output
    for text in ("hidden", "other", "password", SECRET):
        assert text not in api_output
        assert text.encode() not in stored


async def test_newly_referenced_secrets_are_recorded(manager: Api) -> None:
    anna = headers_for_user("anna")
    id = (await manager.post("/secrets/create", {"Name": "key", "Data": SECRET}))["ID"]
    spec = msgspec.json.decode(msgspec.json.encode(SERVICE))
    file = {"Name": "key", "UID": "0", "GID": "0", "Mode": 292}
    spec["TaskTemplate"]["ContainerSpec"]["Secrets"] = [{"SecretID": id, "SecretName": "key", "File": file}]
    service = (await manager.post("/services/create", spec, anna))["ID"]
    spec["Mode"]["Replicated"]["Replicas"] = 2
    index = (await manager.get(f"/services/{service}"))["Version"]["Index"]
    await manager.post(f"/services/{service}/update", spec, anna, version=str(index))
    created, updated = await read_audit_log(manager)
    assert [(entry["Action"], entry["Name"]) for entry in created["Objects"]] == [("create", "web"), ("use", "key")]
    assert [entry["Action"] for entry in updated["Objects"]] == ["update"]
    assert len(await read_audit_log(manager, filters='{"event":{"use":true}}')) == 1


async def test_changes_by_daemons_and_loops_are_not_recorded(manager: Api) -> None:
    await manager.post("/services/create", SERVICE)
    await manager.settle()
    assert await read_audit_log(manager) == []


async def test_rejected_and_no_op_requests_are_not_recorded(manager: Api) -> None:
    id = await create_and_update_service(manager)
    before = await read_audit_log(manager)
    await manager.expect_error("POST", "/services/create", SERVICE, headers_for_user("anna"))
    node = (await manager.get("/nodes"))[0]
    version = str(node["Version"]["Index"])
    status, _ = await manager.call(
        "POST", f"/nodes/{node['ID']}/update", node["Spec"], headers_for_user("anna"), version=version
    )
    assert status == 200
    assert await read_audit_log(manager) == before, id


@pytest.mark.parametrize(
    ("filters", "users"),
    [
        ({"user": ["anna"]}, ["anna"]),
        ({"type": ["service"]}, ["anna", "bert"]),
        ({"type": ["secret"]}, []),
        ({"event": ["update"]}, ["bert"]),
        ({"event": ["update"], "name": ["web"]}, ["bert"]),
        ({"name": ["nosuch"]}, []),
    ],
)
async def test_filters(manager: Api, filters: dict[str, list[str]], users: list[str]) -> None:
    await create_and_update_service(manager)
    records = await read_audit_log(manager, filters=msgspec.json.encode(filters).decode())
    assert [record["User"] for record in records] == users


async def test_invalid_or_unauthorized_query_is_rejected(manager: Api) -> None:
    filters = '{"colour":["red"]}'
    assert await manager.expect_error("GET", AUDIT, filters=filters) == (
        400,
        "invalid filter 'colour': supported filters are event, name, type, user",
    )
    status, message = await manager.expect_error("GET", AUDIT, since="yesterday")
    assert (status, "invalid time 'yesterday'" in message) == (400, True)
    assert (await manager.expect_error("GET", AUDIT, headers=headers_for_user("vera", "viewer")))[0] == 403


async def test_delayed_access_has_its_own_time(manager: Api) -> None:
    access = Access(action="exec", kind="container", name="web.1", detail="psql")
    reported = UserAccess(access=access, at=86400, user="anna", role="admin", address="", request="POST /exec")
    assert (await manager.call("POST", access_audit.PATH, AccessReport(accesses=[reported])))[0] == 204

    (record,) = await read_audit_log(manager, until="90000")
    assert (record["User"], record["Time"]) == ("anna", "1970-01-02T00:00:00.000000Z")
    assert record["Objects"] == [{"Kind": "container", "ID": "", "Name": "web.1", "Action": "exec", "Fields": ["psql"]}]


async def test_new_records_are_streamed(manager: Api) -> None:
    await create_and_update_service(manager)
    async with manager.client.get(AUDIT, params={"filters": '{"type":["secret"]}'}) as response:
        await manager.post("/secrets/create", {"Name": "key", "Data": SECRET}, headers_for_user("anna"))
        async with asyncio.timeout(30):
            line = msgspec.json.decode(await response.content.readline())
    assert (line["User"], line["Objects"][0]["Name"]) == ("anna", "key")
