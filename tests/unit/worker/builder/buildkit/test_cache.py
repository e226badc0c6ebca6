"""Tests parsing the build cache filters that BuildKit clients send."""

import pytest

from common.errors import InvalidArgument
from worker.builder.buildkit.cache import parse_cache_filters


def test_cache_filters_are_parsed() -> None:
    found = parse_cache_filters(["id~=abc,inuse", "type==regular"], unused_for=3600 * 10**9)
    assert found.values("id") == ("abc",)
    assert found.flag("inuse") is True
    assert found.values("type") == ("regular",)
    assert found.values("unused-for") == ("3600s",)


@pytest.mark.parametrize("text", ["odd==1", "id", "inuse==true", "parents!=x"])
def test_unsupported_cache_filters_are_rejected(text: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid cache filter"):
        parse_cache_filters([text])
