"""Tests parsing autoscaling rules."""

import pytest

from common.notation.autoscale import parse_autoscale


def test_parsed_rule_contains_only_given_fields() -> None:
    assert parse_autoscale("min=2,max=10,cpu=70%,down-after=1m") == {
        "Min": 2,
        "Max": 10,
        "CPU": 70,
        "DownAfter": 60 * 10**9,
    }
    text = 'url=http://queue/metrics,"metric=jobs{a=""b"",c=""d""}",per-task=0.5'
    expected = {"URL": "http://queue/metrics", "Metric": 'jobs{a="b",c="d"}', "PerTask": 0.5}
    assert parse_autoscale(text) == expected
    assert parse_autoscale("none") == {}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("cpu=much", "invalid percentage 'much': expected an integer such as 70%"),
        ("cpu=-1%", "invalid percentage"),
        ("per-task=nan", "invalid number 'nan'"),
        ("per-task=x", "invalid number 'x'"),
        ("min", "invalid number ''"),
        ("most=3", "invalid field 'most'"),
        ("", "the value is empty"),
    ],
)
def test_invalid_rule_is_rejected(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        parse_autoscale(text)
