"""Tests issuing certificates through an external CA that speaks the cfssl protocol, over TLS on loopback."""

from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from cryptography.x509.oid import ExtendedKeyUsageOID
from msgspec.structs import replace

from common.errors import Unavailable
from common.identity import requests
from common.identity.tls import NodeTlsContexts, PeerIdentity
from common.model import User, UserSpec
from common.model.node import CAConfig, ExternalCA
from common.protocol import attachment_api
from common.protocol.users_api import USER_OU
from manager.api.access.users import CreateUserRequest, UsersApi
from manager.auth.ca.authority import issue_certificate
from manager.auth.ca.certificates import allows_server_auth
from manager.auth.ca.external import sign_with_external_ca
from manager.auth.ca.rotation import apply_cluster_spec, finish_root_rotation
from manager.auth.ca.tokens import build_join_tokens
from tests.harness.cfssl import FakeCfssl, cfssl
from tests.harness.manager import manager
from tests.harness.ports import free_port
from tests.harness.root_certificates import CertificatePair, make_root_ca

NODE = PeerIdentity("node1", "worker", "cluster0")
SUBJECT = [{"O": "cluster0", "OU": "shoal-worker"}]
MALFORMED_CERTIFICATE = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
ROOT = make_root_ca("rsa", name="company root")


@pytest.fixture
async def server() -> AsyncIterator[FakeCfssl]:
    async with cfssl(ROOT) as fake:
        yield fake


async def test_external_ca_without_ca_cert_defaults_to_cluster_root(server: FakeCfssl) -> None:
    config = CAConfig(signing_ca_cert=ROOT.certificate, external_cas=[ExternalCA(url=server.url)])
    async with manager(config) as node:
        assert node.cluster.spec.ca_config.external_cas == [external_ca_config(server)]
        assert (await node.join()).roots == ROOT.certificate


def external_ca_config(server: FakeCfssl, root: CertificatePair = ROOT) -> ExternalCA:
    return ExternalCA(url=server.url, ca_cert=root.certificate)


async def test_external_ca_issues_node_certificates(server: FakeCfssl) -> None:
    async with manager(CAConfig(external_cas=[external_ca_config(server)])) as node:
        assert node.cluster.root_ca is not None
        assert node.cluster.root_ca.sealed_key == b""
        assert node.cluster.tls_info.trust_root == ROOT.certificate
        worker = await node.join()
        await requests.call_manager_once(
            "GET", node.address, attachment_api.ATTACHMENTS_PATH, NodeTlsContexts(worker).client
        )
        sign_request = server.requests[-1]
        assert sign_request["subject"] == {"CN": worker.node_id, "names": [{"O": "cluster0", "OU": "shoal-worker"}]}
        assert sign_request["hosts"] == ["shoal-worker", worker.node_id]
        response = await requests.request_certificate_renewal(
            node.address, NodeTlsContexts(worker).client, requests.generate_key_and_csr()[1]
        )
        assert response.certificate != worker.certificate


async def test_user_certificate_with_server_usage_is_rejected(server: FakeCfssl) -> None:
    async with manager(CAConfig(external_cas=[external_ca_config(server)])) as node:
        arguments = (
            node.cluster,
            node.context.vault,
            requests.generate_key_and_csr()[1],
            PeerIdentity("user1", USER_OU, "cluster0"),
        )
        with pytest.raises(Unavailable, match=r"must not allow server authentication: add a profile 'client'"):
            await issue_certificate(*arguments)
        server.profiles["client"] = [ExtendedKeyUsageOID.CLIENT_AUTH]
        assert not allows_server_auth(await issue_certificate(*arguments))


async def test_user_expires_as_requested_despite_longer_certificate(server: FakeCfssl) -> None:
    server.profiles["client"] = [ExtendedKeyUsageOID.CLIENT_AUTH]
    async with manager(CAConfig(external_cas=[external_ca_config(server)])) as node:
        create_request = CreateUserRequest(
            name="alice", role="admin", csr=requests.generate_key_and_csr()[1], expires=3600
        )
        add_credential, issued = await UsersApi(node.context)._issue_credential("user1", create_request)
    user = add_credential(User(id="user1", spec=UserSpec(name="alice", role="admin")))
    assert user.certificate is not None
    assert user.certificate.expires_at == issued.until < datetime.now(UTC) + timedelta(hours=1)


async def test_root_rotates_to_external_ca_and_back(server: FakeCfssl) -> None:
    async with manager() as node:
        config = CAConfig(signing_ca_cert=ROOT.certificate, external_cas=[external_ca_config(server)])
        spec = replace(node.cluster.spec, ca_config=config)
        changed = apply_cluster_spec(node.cluster, spec, node.context.vault)
        assert changed.root_rotation is not None
        assert changed.root_rotation.root.cross_signed
        issuing = replace(changed, root_rotation=replace(changed.root_rotation, issuing=True))
        chain = await issue_certificate(issuing, node.context.vault, requests.generate_key_and_csr()[1], NODE)
        assert chain.count("BEGIN CERTIFICATE") == 2
        completed = replace(changed, root_ca=replace(changed.root_rotation.root, cross_signed=""), root_rotation=None)
        assert completed.spec.ca_config == CAConfig(external_cas=[external_ca_config(server)])
        # as clients send it
        resubmitted = replace(completed.spec, ca_config=replace(completed.spec.ca_config, force_rotate=1))
        reverted = apply_cluster_spec(completed, resubmitted, node.context.vault)
        assert reverted.root_rotation is not None
        assert reverted.root_rotation.root.sealed_key
        assert not reverted.root_rotation.root.cross_signed  # the cluster does not have the current root's key
        assert finish_root_rotation(reverted, node.context.vault).spec.ca_config.external_cas == []

        tokens = build_join_tokens(finish_root_rotation(issuing, node.context.vault), node.context.vault)
        assert tokens.manager.rpartition("-")[2] not in node.tokens.manager


@pytest.mark.parametrize(
    ("attributes", "message"),
    [
        ({"overrides": {"subject": {"CN": "manager0", "names": []}}}, "is for .*manager0"),
        ({"overrides": {"subject": {"CN": "node1", "names": [*SUBJECT, {"OU": "shoal-manager"}]}}}, "is for .*manager"),
        (
            {"overrides": {"certificate_request": requests.generate_key_and_csr()[1]}},
            "does not match the requested key",
        ),
        (
            {"overrides": {"hosts": ["shoal-worker", "node1", "shoal-manager"]}},
            "exactly the hostnames shoal-worker, node1:",
        ),
        ({"overrides": {"hosts": ["node1"]}}, "exactly the hostnames shoal-worker, node1:"),
        ({"lifetime": timedelta(minutes=-1)}, "is expired"),
        ({"issues_ca": True}, "is a CA certificate"),
        ({"certificate_suffix": MALFORMED_CERTIFICATE}, "invalid certificate: .*BEGIN CERTIFICATE block"),
    ],
)
async def test_certificate_that_differs_from_the_request_is_rejected(
    server: FakeCfssl, attributes: dict[str, Any], message: str
) -> None:
    for name, value in attributes.items():
        setattr(server, name, value)
    with pytest.raises(Unavailable, match=message):
        await sign_with_external_ca(
            [external_ca_config(server)], ROOT.certificate, requests.generate_key_and_csr()[1], NODE
        )


async def test_certificate_from_another_root_is_rejected(server: FakeCfssl) -> None:
    with pytest.raises(Unavailable, match="was not issued by this cluster's root CA"):
        await sign_with_external_ca(
            [external_ca_config(server)], make_root_ca().certificate, requests.generate_key_and_csr()[1], NODE
        )


async def test_no_request_is_sent_to_an_untrusted_ca_server(server: FakeCfssl) -> None:
    other = external_ca_config(server, make_root_ca())
    with pytest.raises(Unavailable, match="certificate verify failed"):
        await sign_with_external_ca([other], ROOT.certificate, requests.generate_key_and_csr()[1], NODE)
    assert server.requests == []


async def test_falls_back_to_next_ca_and_reports_all_errors(server: FakeCfssl) -> None:
    unreachable = ExternalCA(url=f"https://127.0.0.1:{(port := free_port())}/sign")
    csr = requests.generate_key_and_csr()[1]
    assert await sign_with_external_ca([unreachable, external_ca_config(server)], ROOT.certificate, csr, NODE)
    server.error_message = "policy says no"
    with pytest.raises(Unavailable, match=f":{port}/sign: .*; .*: policy says no"):
        await sign_with_external_ca([unreachable, external_ca_config(server)], ROOT.certificate, csr, NODE)
