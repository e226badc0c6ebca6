"""A service's registry credentials are stored encrypted, are never returned, and follow the current spec."""

import base64
import json
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest

from common.model import Service, Task
from common.protocol.wire import Assignments
from common.text.image_reference import parse_reference
from manager.api.images import registry_auth
from manager.dispatcher.registry_auth import unseal_service_credentials
from tests.unit.manager.api.api import Api, open_manager_api
from worker.agent.images.images import select_pull_credentials


def encode_auth_header(password: str) -> str:
    return base64.urlsafe_b64encode(json.dumps({"username": "me", "password": password}).encode()).decode()


def app_service_spec(image: str = "registry.example.com/app:1") -> dict[str, Any]:
    return {"Name": "app", "TaskTemplate": {"ContainerSpec": {"Image": image}}, "Labels": {}}


async def create_service(manager: Api, password: str = "") -> str:
    headers = {registry_auth.REGISTRY_AUTH_HEADER: encode_auth_header(password)} if password else {}
    return str((await manager.post("/services/create", app_service_spec(), headers=headers))["ID"])


async def update_service(manager: Api, id: str, password: str = "", image: str = "", **query: str) -> Any:
    version = str((await manager.get(f"/services/{id}"))["Version"]["Index"])
    headers = {registry_auth.REGISTRY_AUTH_HEADER: encode_auth_header(password)} if password else {}
    spec = app_service_spec(image or "registry.example.com/app:1")
    return await manager.call("POST", f"/services/{id}/update", spec, headers=headers, version=version, **query)


def stored_password(manager: Api, id: str) -> str:
    """Return the password that is sent to the service's nodes."""
    service = manager.store.view().get(Service, id)
    assert service is not None
    credentials = unseal_service_credentials(manager.store.view(), service, manager.vault.unseal)
    return str(json.loads(base64.urlsafe_b64decode(credentials.header))["password"]) if credentials else ""


async def test_credentials_are_encrypted_and_never_returned() -> None:
    async with open_manager_api() as manager:
        id = await create_service(manager, "hunter2")
        assert stored_password(manager, id) == "hunter2"
        stored = msgspec.msgpack.encode(manager.store.view().get(Service, id))
        assert encode_auth_header("hunter2").encode() not in stored
        assert b"hunter2" not in stored
        responses = json.dumps([await manager.get(f"/services/{id}"), await manager.get("/services")])
        assert "ccount" not in responses
        assert encode_auth_header("hunter2") not in responses


async def test_empty_or_malformed_credentials_are_ignored() -> None:
    async with open_manager_api() as manager:
        for number, text in enumerate(
            (
                "",
                encode_auth_header(""),
                base64.urlsafe_b64encode(b"{}").decode(),
                base64.urlsafe_b64encode(b"null").decode(),
                "{",
                "é",
            )
        ):
            body = app_service_spec() | {"Name": f"app{number}"}
            created = await manager.post("/services/create", body, headers={registry_auth.REGISTRY_AUTH_HEADER: text})
            assert stored_password(manager, created["ID"]) == ""


async def test_update_keeps_replaces_or_restores_credentials() -> None:
    async with open_manager_api() as manager:
        id = await create_service(manager, "one")
        before = manager.store.view().get(Service, id)
        await update_service(manager, id, image="registry.example.com/app:2")
        assert stored_password(manager, id) == "one"
        await update_service(manager, id, "two")
        assert stored_password(manager, id) == "two"
        await update_service(manager, id, registryAuthFrom="previous-spec")
        assert stored_password(manager, id) == "one"
        after = manager.store.view().get(Service, id)
        assert before is not None
        assert after is not None
        status, response = await update_service(manager, id, registryAuthFrom="nowhere")
        assert (status, response["message"][:43]) == (400, "unsupported registryAuthFrom value 'nowhere")


@pytest.mark.parametrize("password", ["", "two"])
async def test_update_decrypts_credentials_once(password: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async with open_manager_api() as manager:
        id = await create_service(manager, "one")
        unseal = Mock(wraps=manager.vault.unseal)
        monkeypatch.setattr(manager.vault, "unseal", unseal)
        assert (await update_service(manager, id, password, image="registry.example.com/app:2"))[0] == 200
        assert unseal.call_count == 1


async def test_changing_only_credentials_does_not_replace_tasks() -> None:
    async with open_manager_api() as manager:
        id = await create_service(manager, "one")
        before = manager.store.view().get(Service, id)
        await update_service(manager, id, "two")
        after = manager.store.view().get(Service, id)
        assert before is not None
        assert after is not None
        assert after.spec_version == before.spec_version


async def test_rollback_restores_previous_credentials() -> None:
    async with open_manager_api() as manager:
        id = await create_service(manager, "one")
        await update_service(manager, id, "two", image="other.example.com/app:2")
        await update_service(manager, id, rollback="previous")
        assert stored_password(manager, id) == "one"


async def test_credentials_are_used_only_for_their_original_registry() -> None:
    """Otherwise a user who can change the image could have the password sent to a registry that they control."""
    async with open_manager_api() as manager:
        id = await create_service(manager, "hunter2")
        await update_service(manager, id, image="other.example.com/app:2")
        service = manager.store.view().get(Service, id)
        assert service is not None
        assert service.credentials == service.previous_credentials
        credentials = unseal_service_credentials(manager.store.view(), service, manager.vault.unseal)
        assert credentials is not None
        for image, names in (("registry.example.com/app:1", ["me"]), ("other.example.com/app:2", [])):
            candidates = select_pull_credentials(
                Task(id="t", service_id=id), Assignments(accounts={id: credentials}), parse_reference(image)
            )
            assert [candidate.username for candidate in candidates] == names
