"""Tests the user API: roles, tokens, certificates and validation."""

from collections.abc import AsyncIterator
from typing import Any

import pytest
from aiohttp.test_utils import TestClient, TestServer
from cryptography import x509

from common.identity import requests
from common.model import User
from common.protocol import users_api
from manager.api.access.users import PATH
from manager.api.routes import routes
from manager.api.server import create_local_app
from manager.state.access.user_credentials import iter_credentials
from tests.harness.manager import CLUSTER, Manager, manager
from tests.unit.manager.api.api import Api


@pytest.fixture
async def server() -> AsyncIterator[Manager]:
    async with manager() as instance:
        yield instance


@pytest.fixture
async def api(server: Manager) -> AsyncIterator[Api]:
    app = create_local_app(routes(server.context), server.store)
    async with TestClient(TestServer(app)) as client:
        yield Api(server.context, server.store, client)


def _user(api: Api, name: str) -> User:
    return api.store.view().find(User, "name", name)[0]


async def test_a_token_is_shown_once_and_kept_as_its_digest(api: Api) -> None:
    created = await api.post(PATH, {"Name": "alice", "Role": "deploy", "Stacks": ["shop", "blog", "shop"]})
    user = _user(api, "alice")
    assert user.token.digest == users_api.credential_digest(created["Token"].encode())
    (listed,) = await api.get(PATH)
    assert listed == await api.get(f"{PATH}/alice")
    assert listed["Spec"] == {"Name": "alice", "Role": "deploy", "Stacks": ["blog", "shop"], "Web": []}
    assert "TokenUntil" in listed
    assert "CertificateUntil" not in listed
    assert created["Token"] not in str(listed)


async def test_user_certificate_cannot_authenticate_a_node_or_server(api: Api) -> None:
    _, csr = requests.generate_key_and_csr()
    created = await api.post(PATH, {"Name": "shoal-manager", "Role": "view", "CSR": csr, "Expires": 3600})
    certificate = x509.load_pem_x509_certificate(created["Certificate"].encode())
    assert certificate.subject.rfc4514_string() == f"O={CLUSTER},OU=shoal-user,CN={created['ID']}"
    usage = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert [*usage] == [x509.ExtendedKeyUsageOID.CLIENT_AUTH]
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["shoal-user", created["ID"]]


async def test_renewal_revokes_the_previous_token(api: Api) -> None:
    first = await api.post(PATH, {"Name": "ci", "Role": "view"})
    second = await api.post(f"{PATH}/ci/renew", {})
    assert first["Token"] != second["Token"]
    assert _user(api, "ci").token.digest == users_api.credential_digest(second["Token"].encode())


async def test_update_preserves_unspecified_fields(api: Api) -> None:
    await api.post(PATH, {"Name": "ci", "Role": "deploy", "Stacks": ["shop"]})
    before = _user(api, "ci")
    assert (await api.call("POST", f"{PATH}/ci/update", {"Stacks": ["blog"]}))[0] == 204
    assert (_user(api, "ci").spec.stacks, _user(api, "ci").token) == (["blog"], before.token)
    assert (await api.call("POST", f"{PATH}/ci/update", {"Role": "view"}))[0] == 204
    assert _user(api, "ci").spec.stacks == []
    assert (await api.expect_error("POST", f"{PATH}/ci/update", {"Role": "deploy"}))[0] == 400
    assert (await api.call("DELETE", f"{PATH}/ci"))[0] == 204
    assert (await api.expect_error("DELETE", f"{PATH}/ci"))[0] == 404


@pytest.mark.parametrize(
    ("overrides", "status", "expected"),
    [
        ({"Name": "Alice"}, 400, "invalid user name 'Alice'"),
        ({"Name": "a" * 64}, 400, "up to 63"),
        ({"Name": "a:b"}, 400, "invalid user name"),
        ({"Name": ""}, 400, "invalid user name"),
        ({"Role": "root"}, 400, "invalid role 'root': use admin, deploy, view or metrics"),
        ({"Role": "deploy"}, 400, "requires at least one stack"),
        ({"Stacks": ["shop"]}, 400, "stacks can only be assigned to the deploy role"),
        ({"Role": "deploy", "Stacks": ["a b"]}, 400, "invalid stack name 'a b'"),
        ({"Role": "deploy", "Stacks": [f"s{n}" for n in range(101)]}, 400, "too many"),
        ({"Expires": 1}, 400, "must be between 60 and"),
        ({"CSR": "x"}, 400, "invalid certificate request"),
        ({"Name": "taken"}, 409, "user taken already exists"),
    ],
)
async def test_invalid_user_request_is_rejected(
    api: Api, overrides: dict[str, Any], status: int, expected: str
) -> None:
    await api.post(PATH, {"Name": "taken", "Role": "view"})
    actual_status, message = await api.expect_error("POST", PATH, {"Name": "new", "Role": "view", **overrides})
    assert actual_status == status
    assert expected in message
    assert api.store.view().count(User) == 1


async def test_a_node_without_a_cluster_has_no_users(manager: Api) -> None:
    assert await manager.expect_error("POST", PATH, {"Name": "ci", "Role": "view"}) == (
        503,
        "this node has no certificates yet: run `swarm init` first",
    )


async def test_a_user_has_several_tokens_each_with_a_name(api: Api) -> None:
    first = (await api.post(PATH, {"Name": "ci", "Role": "view"}))["Token"]
    created = [await api.post(f"{PATH}/ci/tokens", {"Name": name, "Expires": 3600}) for name in ("build", "night run")]
    assert len({first, *(entry["Token"] for entry in created)}) == 3
    listed = await api.get(f"{PATH}/ci/tokens")
    assert [(entry["Name"], entry["Kind"], "UsedAt" in entry) for entry in listed] == [
        ("", "token", False),
        ("build", "token", False),
        ("night run", "token", False),
    ]
    assert {entry.digest for _, entry in iter_credentials(_user(api, "ci"))} == {
        users_api.credential_digest(text.encode()) for text in (first, *(entry["Token"] for entry in created))
    }
    assert (await api.call("DELETE", f"{PATH}/ci/tokens/{listed[1]['ID']}"))[0] == 204
    assert (await api.call("DELETE", f"{PATH}/ci/tokens/{listed[0]['ID']}"))[0] == 204
    assert [entry["Name"] for entry in await api.get(f"{PATH}/ci/tokens")] == ["night run"]
    for method, path, body, status, expected in (
        ("DELETE", f"/{listed[1]['ID']}", None, 404, "list tokens with `shoal user tokens ci`"),
        ("POST", "", {"Name": "night run"}, 409, "already has a token named night run"),
        ("POST", "", {"Name": "a\nb"}, 400, "invalid token name"),
        ("POST", "", {"Name": ""}, 400, "invalid token name"),
        ("POST", "", {"Name": "x", "Expires": 1}, 400, "must be between 60 and"),
    ):
        actual_status, message = await api.expect_error(method, f"{PATH}/ci/tokens{path}", body)
        assert (actual_status, expected in message) == (status, True), message


@pytest.mark.parametrize(
    ("method", "path", "body"), [("DELETE", "ann", None), ("POST", "ann/update", {"Role": "view"})]
)
async def test_last_admin_loses_the_role_only_with_force(api: Api, method: str, path: str, body: object) -> None:
    await api.post(PATH, {"Name": "ann", "Role": "admin"})
    await api.post(PATH, {"Name": "viewer", "Role": "view"})
    await api.post(PATH, {"Name": "former", "Role": "admin"})
    (token,) = await api.get(f"{PATH}/former/tokens")
    await api.call("DELETE", f"{PATH}/former/tokens/{token['ID']}")

    status, message = await api.expect_error(method, f"{PATH}/{path}", body)
    assert (status, message.startswith("Without ann, no admin can sign in")) == (409, True)
    assert _user(api, "ann").spec.role == "admin"

    assert (await api.call(method, f"{PATH}/{path}", body, force="1"))[0] < 300


async def test_admin_is_removed_while_another_remains(api: Api) -> None:
    for name in ("ann", "bob"):
        await api.post(PATH, {"Name": name, "Role": "admin"})

    assert (await api.get(f"{PATH}/ann", dependents="1"))["Stops"] == []
    (stop,) = (await api.get(f"{PATH}/ann", dependents="1", **{"with": "bob"}))["Stops"]
    assert stop.startswith("Without ann, bob,")
    assert (await api.call("DELETE", f"{PATH}/ann"))[0] == 204
