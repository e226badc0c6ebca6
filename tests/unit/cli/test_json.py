"""Tests that the CLI's JSON codec, which avoids importing `json`, matches the standard library."""

import json

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from cli.api.fastjson import decode_json, encode_json, quote_json_string

VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(), inner, max_size=4),
    max_leaves=10,
)


@settings(max_examples=50, suppress_health_check=[HealthCheck.too_slow], deadline=None)
@given(VALUES)
def test_values_round_trip_through_stdlib_json(value: object) -> None:
    assert json.loads(encode_json(value)) == value
    assert decode_json(json.dumps(value, indent=1).encode()) == value


def test_string_quoting_matches_stdlib() -> None:
    assert quote_json_string('Zoë "x"\n') == json.dumps('Zoë "x"\n', ensure_ascii=False)


@pytest.mark.parametrize("data", [b"", b"{", b"[1] 2", b"{'a': 1}", b"\xff", b'"a\nb"'])
def test_invalid_json_is_rejected(data: bytes) -> None:
    with pytest.raises(ValueError, match=r"."):
        decode_json(data)
