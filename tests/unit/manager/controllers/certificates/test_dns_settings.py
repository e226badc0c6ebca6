"""DNS provider settings are parsed like a shell's variables, and validated when they are submitted."""

from pathlib import Path

import pytest

from common.errors import InvalidArgument
from common.notation.pairs import read_provider_settings
from manager.controllers.certificates.dns01 import validate_dns_settings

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
