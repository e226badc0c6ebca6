"""DNS provider settings are parsed like a shell's variables, and validated when they are submitted."""

import re
import sys
import threading
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from common.errors import InvalidArgument
from common.model import Cluster, WebCertificate, WebConfig
from common.notation.pairs import read_provider_settings
from common.web import dns_provider_packages
from manager.controllers.certificates import dns_lookup
from manager.controllers.certificates.account import AcmeError, DnsChallenge
from manager.controllers.certificates.dns01 import change_txt_record, validate_dns_provider, validate_dns_settings
from manager.controllers.certificates.dns_records import ChallengeRecords
from manager.controllers.certificates.persistence import DNS_SETTINGS_SEAL_ID
from manager.store.base import PutObject
from manager.store.store import StateStore
from tests.unit.manager.controllers.certificates.desired_state import VAULT, certificate
from worker.agent.status.diagnosis import check_dns_provider_packages

RFC_2136_SETTINGS = {"server": "127.0.0.1", "zone": "example.com", "key": "test", "secret": "c2VjcmV0"}


def test_settings_file_drops_export_quotes_and_whitespace(tmp_path: Path) -> None:
    (tmp_path / "dns.env").write_text("a=one  \nb = \"two words\"\nexport c='3'\nd=x'=\n")
    assert read_provider_settings(str(tmp_path / "dns.env")) == {"a": "one", "b": "two words", "c": "3", "d": "x'="}


@pytest.mark.parametrize(
    ("name", "value"),
    [("wait", "30s"), ("wait", "nan"), ("port", "0"), ("zone", ""), ("server", "ns1"), ("secret", "!")],
)
def test_unusable_setting_is_rejected(name: str, value: str) -> None:
    validate_dns_settings("rfc2136", RFC_2136_SETTINGS)
    with pytest.raises(InvalidArgument, match=name):
        validate_dns_settings("rfc2136", {**RFC_2136_SETTINGS, name: value})


def test_provider_with_missing_packages_is_rejected_with_the_install_command(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dns_provider_packages, "_is_installed", lambda package: package != "boto3")
    with pytest.raises(InvalidArgument, match=rf"{re.escape(sys.executable)} .*dns-lexicon\[route53\]"):
        validate_dns_provider("route53")


def test_doctor_reports_a_providers_missing_packages(monkeypatch: pytest.MonkeyPatch) -> None:
    requirements = ["zzz-base>=1", "pytest>=1; extra == 'route53'", "zzz-sdk>=1.28; extra == 'route53'"]
    monkeypatch.setattr(dns_provider_packages.metadata, "requires", lambda _: requirements)
    (finding,) = check_dns_provider_packages("route53")
    assert "lacks the Python package zzz-sdk," in finding.text
    assert "dns-lexicon[route53]" in finding.next
    assert check_dns_provider_packages("cloudflare") == check_dns_provider_packages("/etc/hook") == []


@pytest.fixture
def provider(monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Replace the class of lexicon's providers."""
    module = Mock()
    monkeypatch.setattr("lexicon._private.discovery.load_provider_module", lambda _: module)
    return module.Provider


def test_zone_setting_is_used_as_is_and_only_for_names_in_it(provider: Mock) -> None:
    inside, outside = ("_acme-challenge.shop.home.example.org", "x"), ("_acme-challenge.myexample.org", "y")
    with pytest.raises(AcmeError, match="outside the zone"):
        change_txt_record("cloudflare", {"zone": "Example.org."}, "add", outside)
    change_txt_record("cloudflare", {"zone": "Example.org."}, "add", inside)
    assert provider.call_args.args[0].resolve("lexicon:domain") == "example.org"
    provider.return_value.create_record.assert_called_once_with(rtype="TXT", name=inside[0], content="x")


async def test_unresponsive_provider_times_out_once_for_all_records(
    store: StateStore, provider: Mock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("manager.controllers.certificates.dns01.PROVIDER_TIMEOUT", 0.01)
    monkeypatch.setattr(dns_lookup, "resolve_challenge_alias", AsyncMock(side_effect=lambda name: name))
    release = threading.Event()
    provider.return_value.authenticate = release.wait
    config = WebConfig(dns="cloudflare", sealed_dns=VAULT.seal(DNS_SETTINGS_SEAL_ID, b'{"zone": "example.org"}'))
    await store.commit([PutObject(Cluster(id="cluster", web=config)), PutObject(certificate())])

    challenges = [DnsChallenge(name, f"_acme-challenge.{name}.example.org", "x", allows_http=True) for name in "ab"]
    await ChallengeRecords(store, VAULT, "a.example").publish(certificate(), challenges)
    release.set()

    (stored,) = store.view().all(WebCertificate)
    first, second = (record.error for record in stored.dns_records)
    assert first == second
    assert "timed out" in first
