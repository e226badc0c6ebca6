"""Tests the filters of list endpoints."""

import pytest

from common.api.filters import QueryFilters
from common.errors import InvalidArgument


def test_list_and_map_filter_formats_are_parsed() -> None:
    for text in ('{"label": ["a", "b=1"]}', '{"label": {"a": true, "b=1": true, "c": false}}'):
        assert QueryFilters.parse(text, ["label"]).values("label") == ("a", "b=1")


def test_null_filter_is_ignored() -> None:
    assert "label" not in QueryFilters.parse("null", [])
    assert "label" not in QueryFilters.parse('{"label": null}', ["label"])


@pytest.mark.parametrize("text", ["{", "[]", '{"label": 3}', '{"colour": ["red"]}'])
def test_bad_filters_are_refused(text: str) -> None:
    with pytest.raises(InvalidArgument):
        QueryFilters.parse(text, ["label"])


def test_all_label_filters_must_match_and_negation_excludes() -> None:
    labels = {"a": "1", "b": ""}
    assert QueryFilters({"label": ["a", "b"]}).matches_labels(labels)
    assert not QueryFilters({"label": ["a=2"]}).matches_labels(labels)
    assert not QueryFilters({"label!": ["a"]}).matches_labels(labels)


def test_absent_filters_match_everything() -> None:
    filters = QueryFilters.parse(None, [])
    assert filters.matches_exact("type", "x")
    assert filters.matches_prefix("id", "x")
    assert filters.matches_regex("name", "x")
    assert filters.bool_value("dangling") is None


def test_names_match_by_regex_and_ids_by_prefix() -> None:
    filters = QueryFilters({"name": ["^we", "[", "(?=d)", "a+b", "ueu"], "id": ["ab"], "dangling": ["1"]})
    assert all(filters.matches_regex("name", name) for name in ("web", "[", "aab", "queue", "a+b"))
    # an invalid regex must match the whole name
    assert not any(filters.matches_regex("name", name) for name in ("db", "a[b"))
    assert filters.matches_prefix("id", "abc")
    assert not filters.matches_prefix("id", "cab")
    assert filters.bool_value("dangling") is True


def test_regex_size_and_matching_time_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    assert not QueryFilters({"name": ["^(?:.|.){35}X"]}).matches_regex("name", "a" * 60)
    for large in (r"\pL{1000}", r"\pL" * 2000):
        with pytest.raises(InvalidArgument, match="use fewer or"):
            QueryFilters({"name": [large]}).matches_regex("name", "a")
    monkeypatch.setattr("common.text.regexes._MAX_CPU_SECONDS", 0.0)
    with pytest.raises(InvalidArgument, match="timed out: use simpler expressions"):
        QueryFilters({"name": ["a.{50}X"]}).matches_regex("name", "ab" * 60)


@pytest.mark.parametrize(("values", "expected"), [(["1", "true"], True), (["False", "0"], False), ([], None)])
def test_boolean_filter_accepts_multiple_equivalent_values(values: list[str], expected: bool | None) -> None:
    assert QueryFilters({"dangling": values}).bool_value("dangling") is expected


@pytest.mark.parametrize("values", [["true", "false"], ["true", "maybe"], ["yes"], [""]])
def test_invalid_or_contradictory_boolean_filter_is_rejected(values: list[str]) -> None:
    with pytest.raises(InvalidArgument, match="invalid filter 'dangling="):
        QueryFilters({"dangling": values}).bool_value("dangling")
