"""Tests the format of the list behind `hostnames_from`."""

import json

import pytest

from common.web.hostname_lists import MAX_LISTED_HOSTNAMES, describe_unusable_entry, parse_hostname_list
from common.web.service_routes import registered_domain


@pytest.mark.parametrize(
    "text",
    ["\ufeffShop.Example.com.\r\n\n bücher.example \nshop.example.com", '["shop.example.com", "BÜCHER.example", ""]'],
)
def test_lines_and_arrays_are_normalized(text: str) -> None:
    assert parse_hostname_list(text) == {"shop.example.com", "xn--bcher-kva.example"}


def test_only_an_empty_array_is_an_empty_list() -> None:
    assert parse_hostname_list(" []\n") == set()


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (" \n", "blank"),
        ("OK", "not a list"),
        ("null", "not a list"),
        ("Internal Server Error", "not a list"),
        ("<html>\nexample.com\n</html>", "not a list"),
        ("a.example\nb.example\n<br />\n<b>Fatal error</b>: Uncaught PDOException", "not a list"),
        ('{"domains":\n[]}', "not a list"),
        ('["a.example", "b.exa', "not a JSON array"),
        ('[{"name": "a.example"}]', "not a JSON array"),
        pytest.param(json.dumps([f"{n}.example" for n in range(MAX_LISTED_HOSTNAMES + 1)]), "limit", id="oversized"),
    ],
)
def test_other_replies_are_rejected(text: str, error: str) -> None:
    with pytest.raises(ValueError, match=error):
        parse_hostname_list(text)


@pytest.mark.parametrize(
    ("entry", "reason"),
    [
        ("shop.example.com", ""),
        ("*.example.com", "wildcard"),
        ("app.localhost", "local"),
        ("db.internal", "local"),
        ("printer.local", "local"),
        ("intranet", "local"),
        ("203.0.113.1", "IP address"),
        ("https://shop.example.com/", "not a hostname"),
        ("a.example;show info", "not a hostname"),
        pytest.param("ü" * 100_000, "not a hostname", id="huge"),
    ],
)
def test_unusable_entry_is_kept_with_its_reason(entry: str, reason: str) -> None:
    (parsed,) = parse_hostname_list(json.dumps([entry]))
    described = describe_unusable_entry(parsed)
    assert reason in described
    assert bool(described) == bool(reason)


def test_customers_under_a_country_suffix_do_not_share_a_limit() -> None:
    names = ("shop.one.co.uk", "www.two.com.au", "a.b.example.com", "co.uk")
    assert [*map(registered_domain, names)] == ["one.co.uk", "two.com.au", "example.com", "co.uk"]
