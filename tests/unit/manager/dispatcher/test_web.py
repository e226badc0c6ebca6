"""Tests the proxy configuration and certificates that nodes receive in addition to service endpoints."""

from datetime import datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from msgspec.structs import replace

from common.model import (
    EPOCH,
    Cluster,
    Config,
    ConfigSpec,
    Secret,
    SecretSpec,
    Service,
    WebCertificate,
    WebCertificateSpec,
    WebConfig,
    WebRoute,
)
from manager.store.base import DeleteObject, PutObject
from tests.unit.manager.dispatcher.test_node_assignments import AssignmentsHarness, harness  # noqa: F401

CUSTOM_ROUTE = WebRoute(host="shop.example.com", certificate="pem", basic_auth_secret="people", errors={"503": "sorry"})


def make_pem_bundle(name: str) -> bytes:
    """Return a private key and a self-signed certificate in one PEM file."""
    key, subject = ec.generate_private_key(ec.SECP256R1()), x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    builder = x509.CertificateBuilder(subject, subject, key.public_key(), 1, EPOCH, datetime.max - timedelta(days=900))
    issued = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False).sign(
        key, hashes.SHA256()
    )
    key_format = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    return key.private_bytes(*key_format) + issued.public_bytes(serialization.Encoding.PEM)


async def test_nodes_receive_only_secrets_and_configs_that_routes_reference(harness: AssignmentsHarness) -> None:  # noqa: F811
    worker = harness.worker()
    await harness.commit(
        PutObject(Secret(id="pem", spec=SecretSpec(name="pem", data=make_pem_bundle("shop.example.com")))),
        PutObject(Secret(id="people", spec=SecretSpec(name="people", data=b"ann:$2y$05$x"))),
        PutObject(Secret(id="other", spec=SecretSpec(name="other", data=b"x"))),
        PutObject(Config(id="sorry", spec=ConfigSpec(name="sorry", data=b"<h1>Soon</h1>"))),
    )
    changed, _ = worker.receive_update()
    assert (changed.web, changed.certificates) == ({}, {})

    service = harness.store.view().get(Service, "web")
    assert service is not None
    await harness.commit(PutObject(replace(service, spec=replace(service.spec, web=[CUSTOM_ROUTE]))))
    changed, _ = worker.receive_update()
    assert changed.web["cluster"].accounts == {"people": b"ann:$2y$05$x"}
    assert changed.web["cluster"].pages == {"sorry": b"<h1>Soon</h1>"}
    assert changed.certificates["pem"].names == [], "nodes must not select a custom certificate by hostname"
    assert changed.certificates["pem"].chain.startswith("-----BEGIN CERTIFICATE")
    assert changed.certificates["pem"].key.startswith("-----BEGIN PRIVATE KEY")
    assert changed.endpoints["web/ing"].web == [CUSTOM_ROUTE]

    late = harness.worker("n2")
    assert late.assignments.certificates == worker.assignments.certificates
    service = harness.store.view().get(Service, "web")
    assert service is not None
    await harness.commit(PutObject(replace(service, spec=replace(service.spec, web=[]))))
    _, removed = worker.receive_update()
    assert removed == {"certificates": ["pem"], "web": ["cluster"]}


async def test_cluster_certificate_is_sent_once_issued(harness: AssignmentsHarness) -> None:  # noqa: F811
    worker = harness.worker()
    pending = WebCertificate(id="c1", spec=WebCertificateSpec(name="a.example", names=["a.example"]))
    await harness.commit(PutObject(pending))
    assert worker.receive_update()[0].certificates == {}
    issued = replace(
        pending, version=harness.store.view().get(WebCertificate, "c1").version, chain="chain", sealed_key=b"key"
    )  # type: ignore[union-attr]
    await harness.commit(PutObject(issued))
    received = worker.receive_update()[0].certificates["c1"]
    assert (received.names, received.chain, received.key) == (["a.example"], "chain", "key")
    stored = harness.store.view().get(WebCertificate, "c1")
    assert stored is not None
    await harness.commit(DeleteObject(stored))
    assert worker.receive_update()[1] == {"certificates": ["c1"]}


async def test_trusted_proxy_change_is_sent(harness: AssignmentsHarness) -> None:  # noqa: F811
    service = harness.store.view().get(Service, "web")
    assert service is not None
    await harness.commit(PutObject(replace(service, spec=replace(service.spec, web=[WebRoute(host="a.example")]))))
    worker = harness.worker()
    await harness.commit(PutObject(Cluster(id="cluster", web=WebConfig(trusted=["10.0.0.0/8"], thumbprint="x"))))
    assert worker.receive_update()[0].web["cluster"].trusted == ["10.0.0.0/8"]
