"""Tests parsing the build cache filters that BuildKit clients send."""

import pytest

from common.errors import InvalidArgument
from worker.builder.buildkit.cache import parse_cache_filters


def test_cache_filters_are_parsed() -> None:
    filters = parse_cache_filters(["id~=abc,inuse", "type==regular"], unused_for=3600 * 10**9)
    assert filters.values("id") == ("abc",)
    assert filters.bool_value("inuse") is True
    assert filters.values("type") == ("regular",)
    assert filters.values("unused-for") == ("3600s",)


@pytest.mark.parametrize("text", ["odd==1", "id", "inuse==true", "parents!=x"])
def test_unsupported_cache_filters_are_rejected(text: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid cache filter"):
        parse_cache_filters([text])
