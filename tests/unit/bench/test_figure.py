"""Tests benchmark figures: ratios, JSON and table output, and interleaved medians."""

import json

from bench.figure import TABLE_HEADER, BenchResult, format_json_line, format_table_row, interleaved_medians

WITHOUT_PEER = BenchResult(name="idle_pss_mb", value=80.0, unit="MB")
WITH_PEER = BenchResult(name="create_start_bridge", value=30.0, unit="ms", peer="docker", peer_value=120.0)


def test_ratio_is_value_divided_by_peer_value() -> None:
    assert WITH_PEER.ratio == 0.25
    assert WITHOUT_PEER.ratio is None


def test_json_omits_peer_fields_if_there_is_no_peer() -> None:
    assert json.loads(format_json_line(WITHOUT_PEER)) == {"name": "idle_pss_mb", "value": 80.0, "unit": "MB"}
    assert json.loads(format_json_line(WITH_PEER))["ratio"] == 0.25


def test_the_table_has_a_row_per_figure() -> None:
    row_without_peer, row_with_peer = map(format_table_row, (WITHOUT_PEER, WITH_PEER))
    assert row_with_peer.index("docker") == TABLE_HEADER.index("peer")
    assert row_without_peer.split() == ["idle_pss_mb", "80.0", "MB"]
    assert row_with_peer.split() == ["create_start_bridge", "30.0", "ms", "docker", "120.0", "0.25"]


def test_medians_interleaves_measurements() -> None:
    order: list[str] = []

    def measure(name: str, values: list[float]) -> float:
        order.append(name)
        return values.pop()

    ours, theirs = [3.0, 1.0, 2.0], [9.0, 7.0, 8.0]
    assert interleaved_medians(3, lambda: measure("a", ours), lambda: measure("b", theirs)) == [2.0, 8.0]
    assert order == ["a", "b"] * 3
