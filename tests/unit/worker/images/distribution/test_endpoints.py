"""Tests registry endpoint selection, credential headers and the translation of registry errors."""

import base64
import json
from pathlib import Path

import pytest

from common.errors import Forbidden, InvalidArgument, NotFound, Unavailable
from common.settings import DaemonSettings
from common.text.image_reference import parse_reference
from tests.harness.certificates import self_signed_with_openssl
from worker.host.registry_errors import RegistryError, pull_error, translate_registry_error
from worker.images.distribution.credentials import ANONYMOUS, credentials_from_headers
from worker.images.distribution.endpoints import (
    RegistryEndpoint,
    has_client_certificate,
    is_insecure_registry,
    registry_endpoints,
    registry_host,
    ssl_context_for,
)


def endpoint_urls(domain: str, **settings: list[str]) -> list[tuple[str, bool]]:
    return [(endpoint.url, endpoint.verify) for endpoint in registry_endpoints(domain, DaemonSettings(**settings))]  # type: ignore[arg-type]


def test_mirrors_precede_the_registry_except_for_push() -> None:
    hub = ("https://registry-1.docker.io", True)
    assert endpoint_urls("docker.io") == [hub]
    mirrors = ["https://one/", "quay.io=https://two", "docker.io=http://127.0.0.1:5000"]
    assert endpoint_urls("docker.io", registry_mirrors=mirrors) == [
        ("https://one", True),
        ("http://127.0.0.1:5000", False),
        hub,
    ]
    assert endpoint_urls("quay.io", registry_mirrors=mirrors) == [("https://two", True), ("https://quay.io", True)]
    assert (
        registry_endpoints("quay.io", DaemonSettings(registry_mirrors=mirrors), push=True)[0].url == "https://quay.io"
    )


def test_insecure_registries_may_lack_tls() -> None:
    both = [("https://localhost:5001", False), ("http://localhost:5001", False)]
    assert endpoint_urls("localhost:5001") == both
    assert endpoint_urls("localhost:5000") == [("http://localhost:5000", False)], "the built-in registry has no TLS"
    assert endpoint_urls("reg:5000") == [("https://reg:5000", True)]
    assert endpoint_urls("reg:5000", insecure_registries=["reg:5000"])[1] == ("http://reg:5000", False)
    assert is_insecure_registry("[::1]:5000", [])
    assert is_insecure_registry("10.1.2.3:80", ["10.0.0.0/8"])
    assert not is_insecure_registry("11.1.2.3:80", ["10.0.0.0/8"])
    with pytest.raises(InvalidArgument, match="not a valid CIDR range"):
        is_insecure_registry("10.1.2.3", ["10.0.0.0/99"])


def test_client_certificate_without_key_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "reg:5000").mkdir()
    (tmp_path / "reg:5000" / "client.cert").write_text("")
    with pytest.raises(InvalidArgument, match=r"missing key client\.key for client certificate .*client\.cert"):
        ssl_context_for(RegistryEndpoint("https://reg:5000", verify=True), tmp_path)


def test_tls_context_is_reused_until_a_certificate_changes(tmp_path: Path) -> None:
    directory = tmp_path / "reg:5000"
    directory.mkdir()
    endpoint = RegistryEndpoint("https://reg:5000", verify=True)
    ca, _ = self_signed_with_openssl(tmp_path, "reg", "DNS:reg")
    empty = ssl_context_for(endpoint, tmp_path)

    (directory / "ca.crt").symlink_to(ca)
    context = ssl_context_for(endpoint, tmp_path)
    assert context is not empty
    assert ssl_context_for(endpoint, tmp_path) is context
    assert ssl_context_for(endpoint._replace(verify=False), tmp_path) is not context

    ca.write_text("not a certificate")
    with pytest.raises(InvalidArgument, match="failed to load certificates"):
        ssl_context_for(endpoint, tmp_path)


def test_registry_address_is_normalized_to_host() -> None:
    assert (
        registry_host("https://index.docker.io/v1/")
        == registry_host("docker.io")
        == registry_host("")
        == "registry-1.docker.io"
    )
    assert registry_host("http://reg:5000/v2/") == "reg:5000"


def encode_header(value: object) -> str:
    return base64.urlsafe_b64encode(json.dumps(value).encode()).decode()


def test_credentials_come_from_either_header() -> None:
    credentials = credentials_from_headers(
        {"X-Registry-Auth": encode_header({"username": "a", "password": "b"}).rstrip("=")}, "x"
    )
    assert (credentials.username, credentials.password) == ("a", "b")
    packed = {"auth": base64.b64encode(b"c:d:e").decode()}
    config = {"X-Registry-Config": encode_header({"https://index.docker.io/v1/": packed, "y": {"username": "n"}})}
    hub = credentials_from_headers(config, "docker.io")
    assert (hub.username, hub.password) == ("c", "d:e")
    assert credentials_from_headers(config, "z") == ANONYMOUS
    assert credentials_from_headers({"X-Registry-Auth": encode_header({})}, "x") == ANONYMOUS


@pytest.mark.parametrize(
    "text",
    [
        "{",
        "é",
        "e30=e",
        encode_header([]),
        encode_header(None),
        encode_header({"username": 1}),
        encode_header({"auth": "é"}),
    ],
)
def test_malformed_credentials_are_treated_as_anonymous(text: str) -> None:
    for header in ("X-Registry-Auth", "X-Registry-Config"):
        assert credentials_from_headers({header: text}, "x").username == ""


def registry_error(status: int, code: str = "", message: str = "", **flags: bool) -> RegistryError:
    body = json.dumps({"errors": [{"code": code, "message": message}]}).encode() if code else b"<html>"
    return RegistryError(status, body, "http://r/", **flags)


def test_registry_errors_are_translated_to_docker_messages() -> None:
    image = parse_reference("busybox").with_default_tag()
    unknown = pull_error(registry_error(404, "MANIFEST_UNKNOWN", "manifest unknown"), image)
    assert isinstance(unknown, NotFound)
    assert unknown.message == "manifest for busybox:latest not found: manifest unknown: manifest unknown"
    denied = pull_error(registry_error(401, "UNAUTHORIZED", "authentication required", insufficient_scope=True), image)
    assert isinstance(denied, NotFound)
    assert denied.message == (
        "pull access denied for busybox, repository does not exist or may require 'docker login': "
        "denied: requested access to the resource is denied"
    )
    assert "unauthorized: authentication required" in pull_error(registry_error(401), image).message
    assert isinstance(translate_registry_error(registry_error(403)), Forbidden)
    assert translate_registry_error(registry_error(401)).message == "unauthorized: authentication required"
    assert isinstance(translate_registry_error(registry_error(502)), Unavailable)
    assert "repository busybox not found" in pull_error(registry_error(404, "NAME_UNKNOWN", "x"), image).message


@pytest.mark.parametrize("directory", ["r.example.com", "r.example.com:443"])
def test_certificate_directory_may_omit_port_443(tmp_path: Path, directory: str) -> None:
    (tmp_path / directory).mkdir()
    (tmp_path / directory / "client.cert").touch()
    hosts = ("r.example.com", "r.example.com:443", "r.example.com:5000")
    assert [has_client_certificate(RegistryEndpoint(f"https://{host}", True), tmp_path) for host in hosts] == [
        True,
        True,
        False,
    ]
