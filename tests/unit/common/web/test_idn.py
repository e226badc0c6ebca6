"""Tests displaying internationalized domain names."""

import pytest

from common.web.idn import display_hostname


def to_punycode(text: str) -> str:
    return ".".join(part if part.isascii() else f"xn--{part.encode('punycode').decode()}" for part in text.split("."))


@pytest.mark.parametrize(
    "name",
    [
        "shop.example.com",
        "bücher.example",
        "straße.example",
        "пример.испытание",
        "例え.テスト",
        "한국.example",
        "παράδειγμα.example",
    ],
)
def test_punycode_names_are_displayed_as_unicode(name: str) -> None:
    assert display_hostname(to_punycode(name)) == name


@pytest.mark.parametrize(
    "name",
    [
        "аррӏе.example",  # all Cyrillic, but looks Latin
        "pаypal.example",  # one Cyrillic letter in a Latin name
        "gıthub.example",  # dotless i
        "a\u202eb.example",
        "a\u200db.example",
        "a\x1bü.example",
        "Bücher.example",
        "a½.example",
    ],
)
def test_confusable_names_stay_in_punycode(name: str) -> None:
    assert display_hostname(to_punycode(name)) == to_punycode(name)


def test_malformed_punycode_yields_printable_text() -> None:
    for name in ("xn--.example", "xn--\u00fc.example", "xn--a-99999999999.example", "xn--abc.example"):
        assert display_hostname(name).isprintable()
