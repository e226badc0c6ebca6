"""Tests summing the samples that match a selector in Prometheus text format."""

import pytest

from common.notation.prometheus import parse_metric_selector, sum_metric_samples

METRICS_TEXT = """# HELP jobs_waiting Jobs, "all" of them {queue="x"} 99
# TYPE jobs_waiting gauge
jobs_waiting{queue="mail",host="a"} 3
jobs_waiting{queue="mail",host="b, \\"c\\" }"} 4.5 1700000000000
jobs_waiting{queue="video"} 1e2
jobs_waiting_total 7
up 1
broken NaN
"""


@pytest.mark.parametrize(
    ("selector", "expected"),
    [
        ("jobs_waiting", 107.5),
        ('jobs_waiting{queue="mail"}', 7.5),
        ('jobs_waiting{ host="a", queue="mail", }', 3),
        ("jobs_waiting_total", 7),
        ("up", 1),
        ("broken", None),
        ("jobs", None),
        ('up{host="a"}', None),
    ],
)
def test_matching_samples_are_summed(selector: str, expected: float | None) -> None:
    assert sum_metric_samples(METRICS_TEXT, parse_metric_selector(selector)) == expected


@pytest.mark.parametrize("text", ["", "a b", "a{b}", "a{b=c}", "1a", 'a{b="c"', "rate(a[5m])"])
def test_invalid_selector_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="invalid metric"):
        parse_metric_selector(text)
