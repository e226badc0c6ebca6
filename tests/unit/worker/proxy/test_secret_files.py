"""Tests parsing the htpasswd files and CA bundles of routes."""

import pytest

from common.model import WebRoute
from common.protocol.wire import WebSettings
from worker.proxy.isolation import find_unusable_files
from worker.proxy.local_ca import make_placeholder_certificate
from worker.proxy.plan import ProxyConfigPlan
from worker.proxy.secret_files import normalize_ca_bundle, parse_htpasswd
from worker.proxy.sites import ProxySite, ServiceBackendPool


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_htpasswd_is_read_in_any_encoding_without_comments(encoding: str) -> None:
    text = "änn:$apr1$a$b \r\n#eve:{SHA}x\r\n\r\n  bob:{SHA}y:a comment\r\nnobody\r\n"
    assert parse_htpasswd(text.encode(encoding)) == ["änn:$apr1$a$b".encode(), b"bob:{SHA}y"]


def test_htpasswd_without_users_is_reported() -> None:
    site = ProxySite("a", (ServiceBackendPool("s1", WebRoute(host="a.example", basic_auth_secret="id")),))
    plan = ProxyConfigPlan(sites=(site,), settings=WebSettings(accounts={"id": b"# ann:x"}))
    assert "lists no users" in dict(find_unusable_files(plan))["a.example"]


def test_ca_bundle_keeps_each_certificate_once_and_no_key() -> None:
    with_key = make_placeholder_certificate("a.example")
    bundle = normalize_ca_bundle((with_key * 2).replace(b"\n", b"\r\n"))
    assert (bundle.count(b"BEGIN"), bundle in with_key) == (1, True)
    assert normalize_ca_bundle(b"") == normalize_ca_bundle(bundle.replace(b"MII", b"AAA")) == b""


@pytest.mark.parametrize(
    ("data", "entry"),
    [(b"\xe4nn:{SHA}x\n", b"\xe4nn:{SHA}x"), ("ann:{SHA}x\n".encode("utf-16") + b"\n", b"ann:{SHA}x")],
)
def test_htpasswd_with_invalid_unicode_keeps_its_users(data: bytes, entry: bytes) -> None:
    assert parse_htpasswd(data) == [entry]
