"""Tests the cluster CA through Docker's swarm init, inspect and update endpoints."""

from typing import Any

import msgspec
import pytest

from common.identity.requests import CertificateResponse, generate_key_and_csr
from common.identity.token import JoinToken
from manager.auth.ca.certificates import certificate_identity, verify_certificate_chain
from tests.harness.ports import free_port
from tests.harness.root_certificates import make_root_ca
from tests.unit.manager.api.api import NODE, Api


async def update_ca_config(manager: Api, **config: Any) -> dict[str, Any]:
    swarm = await manager.get("/swarm")
    spec = {**swarm["Spec"], "CAConfig": {**swarm["Spec"]["CAConfig"], **config}}
    await manager.post("/swarm/update", spec, version=str(swarm["Version"]["Index"]))
    return await manager.get("/swarm")  # type: ignore[no-any-return]


async def ca_update_error(manager: Api, **config: Any) -> str:
    swarm = await manager.get("/swarm")
    spec = {**swarm["Spec"], "CAConfig": config}
    return (await manager.expect_error("POST", "/swarm/update", spec, version=str(swarm["Version"]["Index"])))[1]


async def test_init_creates_root_certificate_and_join_tokens(manager: Api) -> None:
    before = await manager.get("/swarm")
    assert before["JoinTokens"] == {"Worker": "", "Manager": ""}
    await manager.post("/swarm/init", {})
    swarm = await manager.get("/swarm")
    root = swarm["TLSInfo"]["TrustRoot"]
    for token in swarm["JoinTokens"].values():
        assert JoinToken.parse(token).find_pinned_root(root) == root
    assert swarm["JoinTokens"]["Worker"] != swarm["JoinTokens"]["Manager"]
    assert swarm["TLSInfo"]["CertIssuerSubject"]


async def test_init_with_csr_returns_node_certificate(manager: Api) -> None:
    raw = await manager.post("/swarm/init", {"AdvertiseAddr": "10.1.2.3:2377", "CSR": generate_key_and_csr()[1]})
    response = msgspec.convert(raw, CertificateResponse)
    swarm = await manager.get("/swarm")
    verify_certificate_chain(response.certificate, swarm["TLSInfo"]["TrustRoot"])
    assert (certificate_identity(response.certificate).node_id, certificate_identity(response.certificate).role) == (
        NODE,
        "manager",
    )
    assert (response.cluster_id, response.managers) == (swarm["ID"], ["10.1.2.3:2377"])
    assert response.cluster_key == manager.vault.active_cluster_key


async def test_responses_never_contain_the_ca_key(manager: Api) -> None:
    pair = make_root_ca()
    await manager.post("/swarm/init", {})
    await update_ca_config(manager, SigningCACert=pair.certificate, SigningCAKey=pair.key)
    for path in ("/swarm", "/shoal/v1/swarm-info", "/nodes"):
        text = msgspec.json.encode(await manager.get(path)).decode()
        for secret in (pair.key.splitlines()[1], "SigningCA", "RootCA", 'RootRotation"', "SealedKey"):
            assert secret not in text


async def test_a_rotation_is_shown(manager: Api) -> None:
    await manager.post("/swarm/init", {})
    before = await manager.get("/swarm")
    after = await update_ca_config(manager, ForceRotate=1)
    assert (before["RootRotationInProgress"], after["RootRotationInProgress"]) == (False, True)
    assert after["Spec"]["CAConfig"]["ForceRotate"] == 1
    assert after["TLSInfo"]["TrustRoot"].endswith(before["TLSInfo"]["TrustRoot"])
    await manager.settle()
    assert (await manager.get("/swarm"))["RootRotationInProgress"]  # the node has not rotated yet


async def test_init_accepts_user_provided_root(manager: Api) -> None:
    pair = make_root_ca()
    config = {"SigningCACert": pair.certificate, "SigningCAKey": pair.key}
    await manager.post("/swarm/init", {"Spec": {"CAConfig": config}})
    swarm = await manager.get("/swarm")
    assert swarm["TLSInfo"]["TrustRoot"] == pair.certificate
    assert set(swarm["Spec"]["CAConfig"]) == {"NodeCertExpiry"}


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        ({"NodeCertExpiry": 10**9}, "minimum certificate expiry time is: 1h0m0s"),
        ({"SigningCACert": "x", "SigningCAKey": "y"}, "invalid certificate"),
        ({"ExternalCAs": [{"Protocol": "acme", "URL": "https://x"}]}, "unknown protocol 'acme'"),
        ({"ExternalCAs": [{"URL": "http://x"}]}, "the URL must start with https://"),
        ({"ExternalCAs": [{"URL": "https://x", "Options": {"a": "b"}}]}, "unsupported options"),
        ({"ExternalCAs": [{"URL": f"https://127.0.0.1:{free_port()}/"}]}, "failed to get a certificate for node"),
    ],
)
async def test_a_bad_configuration_is_refused(manager: Api, config: dict[str, Any], expected: str) -> None:
    await manager.post("/swarm/init", {})
    before = await manager.get("/swarm")
    assert expected in await ca_update_error(manager, **config)
    assert await manager.get("/swarm") == before


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        ({"ExternalCAs": [{"URL": "https://x"}]}, "cacert=FILE"),
        ({"SigningCACert": make_root_ca().certificate}, "requires its key"),
    ],
)
async def test_init_with_incomplete_ca_config_is_rejected(manager: Api, config: dict[str, Any], expected: str) -> None:
    status, message = await manager.expect_error("POST", "/swarm/init", {"Spec": {"CAConfig": config}})
    assert status == 400
    assert expected in message


async def test_a_removed_node_is_remembered(manager: Api) -> None:
    from common.model import Cluster, Node
    from manager.store.base import PutObject

    await manager.store.commit([PutObject(Node(id="node9"))])
    await manager.call("DELETE", "/nodes/node9")
    cluster = next(iter(manager.store.view().all(Cluster)))
    assert set(cluster.removed_nodes) == {"node9"}
