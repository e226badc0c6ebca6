"""Tests YAML parsing for compose files: scalars, keys, aliases and size limits."""

from typing import Any

import pytest

from common.compose.scalars import Scalar, format_yaml_scalar, resolve_yaml_scalar
from common.composefile import document
from common.errors import InvalidArgument
from common.limits import MAX_COMPOSE_DEPTH


def documents(text: str, name: str) -> list[dict[str, Any]]:
    return [parsed.content for parsed in document.parse_yaml_documents(text, name)]


@pytest.mark.parametrize(
    ("text", "value", "as_text"),
    [
        ("on", "on", "on"),
        ("NO", "NO", "NO"),
        ("12:30", "12:30", "12:30"),
        ("22:22", "22:22", "22:22"),
        ("2024-01-02", "2024-01-02", "2024-01-02"),
        ("True", True, "true"),
        ("~", None, ""),
        ("0400", 0o400, "256"),
        ("0o17", 15, "15"),
        ("0x1F", 31, "31"),
        ("0b11", 3, "3"),
        ("+5", 5, "5"),
        ("-5", -5, "-5"),
        ("1_000", 1000, "1000"),
        ("08", 8.0, "8"),
        ("1.10", 1.1, "1.1"),
        ("1e3", 1000.0, "1000"),
        ("1e400", "1e400", "1e400"),
        ("1000000.0", 1e6, "1e+06"),
        ("123456789.5", 123456789.5, "1.234567895e+08"),
        ("0.00001", 1e-5, "1e-05"),
        ("-0.0", -0.0, "-0"),
        ("12345678901234567890", 12345678901234567890, "12345678901234567890"),
        ("-9223372036854775809", -9223372036854775808.0, "-9.223372036854776e+18"),
        ("1.2.3", "1.2.3", "1.2.3"),
        ("0x", "0x", "0x"),
    ],
)
def test_scalars_are_parsed_and_formatted_like_docker(text: str, value: Scalar, as_text: str) -> None:
    parsed = resolve_yaml_scalar(text)
    assert (type(parsed), parsed) == (type(value), value)
    assert format_yaml_scalar(parsed) == as_text


def test_keys_and_quoted_values_are_strings() -> None:
    assert documents("on: 1\nNO: '1'\n12: !!str 12\n? x\n: !!int '7'", "f") == [
        {"on": 1, "NO": "1", "12": "12", "x": 7}
    ]


def test_merge_keys_and_aliases() -> None:
    text = "x: &x {a: 1, b: 2}\ny: &y {b: 3, c: 4}\nz: {<<: [*x, *y], a: 9}\nw: [*x]"
    assert documents(text, "f")[0]["z"] == {"a": 9, "b": 2, "c": 4}
    assert documents(text, "f")[0]["w"] == [{"a": 1, "b": 2}]


def test_trailing_tabs_are_allowed() -> None:
    assert documents("a:\t\n  b: c\t# d", "f") == [{"a": {"b": "c"}}]


def test_a_file_may_hold_several_documents() -> None:
    assert documents("---\na: 1\n---\n# nothing\n---\nb: 2\n", "f") == [{"a": 1}, {"b": 2}]


BILLION_LAUGHS = "a0: &a0 [x]\n" + "".join(f"a{n}: &a{n} [{', '.join([f'*a{n - 1}'] * 10)}]\n" for n in range(1, 9))
DEEP_ALIAS_CHAIN = "a0: &a0 [x]\n" + "".join(f"a{n}: &a{n} [*a{n - 1}]\n" for n in range(1, 2 * MAX_COMPOSE_DEPTH))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a: 1\nb: 2\na: 3", "f, line 3: key 'a' is already defined on line 1"),
        ("x: &x {a: 1}\nb:\n  <<: *x\n  <<: *x", "f, line 4: key '<<' is already defined on line 3"),
        ("a: {{.Node}}", "f, line 1: a mapping or list cannot be used as a key: quote strings"),
        ("a: &a [*a]", "f, line 1: alias *a refers to itself"),
        ("a: *b", "f, line 1: alias *b has no preceding anchor &b"),
        ("a: {<<: 1}", "f, line 1: << requires a mapping"),
        ("a:\n\t- b", "f, line 2: indent with spaces, not tabs"),
        ("a:\u00a0b\nc: d", "line 1: the line contains a non-breaking space"),
        ("```yaml\na: b\n```", "remove the Markdown code fence (```)"),
        ("- a", "f: the top level must be a mapping with a `services` key"),
        (BILLION_LAUGHS, "f, line 6: the file has more than 100000 values after expanding aliases"),
        (DEEP_ALIAS_CHAIN, f"nesting exceeds {MAX_COMPOSE_DEPTH} levels"),
        ("a: " + "[" * 300, f"nesting exceeds {MAX_COMPOSE_DEPTH} levels"),
        ("a: " + "[" * 20_000, "f, line 1: invalid YAML: exceeded maximum nesting depth"),
    ],
)  # fmt: skip
def test_invalid_yaml_is_rejected_with_location(text: str, message: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        documents(text, "f")
    assert message in caught.value.message


def test_every_value_maps_to_a_source_line() -> None:
    text = """\
x-base: &base
  image: x
services:
  a.b:
    <<: *base
    ports:
      - "80:80"
      - target: 1
        published: 2
    environment: [A=1]
"""
    (parsed,) = document.parse_yaml_documents(text, "f")
    lines = {
        "services": 3,
        "services.a.b": 4,
        "services.a.b.image": 2,
        "services.a.b.ports[0]": 7,
        "services.a.b.ports[1]": 8,
        "services.a.b.ports[1].published": 9,
        "services.a.b.environment.A": 10,
        "services.a.b.missing": 4,
        "elsewhere": 0,
    }
    assert {path: parsed.find(path)[1] for path in lines} == lines
