"""DNS provider settings are parsed like a shell's variables, and validated when they are submitted."""

import re
import sys
import threading
from pathlib import Path
from unittest.mock import Mock

import pytest

from common.errors import InvalidArgument
from common.notation.pairs import read_provider_settings
from manager.controllers.certificates.dns01 import dns_challenge_publisher, validate_dns_provider, validate_dns_settings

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
    monkeypatch.setattr("lexicon._private.discovery.find_providers", lambda: {"route53": False})
    with pytest.raises(InvalidArgument, match=rf"{re.escape(sys.executable)} .*dns-lexicon\[route53\]"):
        validate_dns_provider("route53")


@pytest.fixture
def provider(monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Replace the class of lexicon's providers."""
    module = Mock()
    monkeypatch.setattr("lexicon._private.discovery.load_provider_module", lambda _: module)
    return module.Provider


def test_zone_setting_is_used_as_is_and_only_for_names_in_it(provider: Mock) -> None:
    inside, outside = ("_acme-challenge.shop.home.example.org", "x"), ("_acme-challenge.myexample.org", "y")
    with dns_challenge_publisher("cloudflare", {"zone": "Example.org.", "wait": "0"}) as publish:
        assert [*publish([outside, inside])] == [outside]
    assert provider.call_args.args[0].resolve("lexicon:domain") == "example.org"
    provider.return_value.create_record.assert_called_once_with(rtype="TXT", name=inside[0], content="x")


def test_unresponsive_provider_times_out_once_for_all_records(provider: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("manager.controllers.certificates.dns01.PROVIDER_TIMEOUT", 0.01)
    release = threading.Event()
    provider.return_value.authenticate = release.wait
    records = [(f"_acme-challenge.{name}.example.org", "x") for name in "ab"]
    with dns_challenge_publisher("cloudflare", {"zone": "example.org"}) as publish:
        failures = publish(records)
    release.set()
    (error,) = {*failures.values()}
    assert ([*failures], "timed out" in error) == (records, True)
