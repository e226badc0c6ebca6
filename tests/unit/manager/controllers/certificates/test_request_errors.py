"""Tests that failed ACME and DNS requests report a cause even if the exception has no message."""

from unittest.mock import Mock

import pytest
import requests

from manager.controllers.certificates.account import AcmeAccount, AcmeError
from manager.controllers.certificates.acme_client import generate_pem_private_key, register_acme_account
from manager.controllers.certificates.dns01 import RFC_2136, dns_challenge_publisher


def test_acme_error_without_message_is_reported_by_type(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("acme.client.ClientV2.get_directory", Mock(side_effect=requests.ReadTimeout))
    with pytest.raises(AcmeError, match=r": ReadTimeout$"):
        register_acme_account(AcmeAccount("https://127.0.0.1/directory", generate_pem_private_key()), "", "", "")


@pytest.mark.parametrize(("provider", "target"), [(RFC_2136, "dns.query.tcp"), ("cloudflare", "lexicon.client.Client")])
def test_dns_error_without_message_is_reported_by_type(
    monkeypatch: pytest.MonkeyPatch, provider: str, target: str
) -> None:
    monkeypatch.setattr(target, Mock(side_effect=EOFError))
    settings = {"server": "127.0.0.1", "zone": "example.com", "key": "test", "secret": "c2VjcmV0"}
    with pytest.raises(AcmeError, match=r": EOFError$"), dns_challenge_publisher(provider, settings) as publish:
        publish([("_acme-challenge.example.com", "value")])
