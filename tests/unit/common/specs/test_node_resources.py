"""Tests the parsing of the `node-generic-resources` setting."""

import msgspec
import pytest

from common.errors import InvalidArgument
from common.specs.node_resources import parse_node_resources


def test_counts_and_names_are_parsed() -> None:
    assert msgspec.to_builtins(parse_node_resources(["license=4", "gpu=nvidia.com/gpu=0", "gpu=b"])) == [
        {"DiscreteResourceSpec": {"Kind": "license", "Value": 4}},
        {"NamedResourceSpec": {"Kind": "gpu", "Value": "nvidia.com/gpu=0"}},
        {"NamedResourceSpec": {"Kind": "gpu", "Value": "b"}},
    ]


@pytest.mark.parametrize("entry", ["gpu", "gpu=", "=1", "gpu=-1", "gpu=" + "9" * 30])
def test_malformed_entry_is_rejected(entry: str) -> None:
    with pytest.raises(InvalidArgument, match="expected KIND=COUNT or KIND=NAME"):
        parse_node_resources([entry])


@pytest.mark.parametrize("entries", [["gpu=1", "gpu=2"], ["gpu=1", "gpu=a"], ["gpu=a", "gpu=1"], ["gpu=a", "gpu=a"]])
def test_ambiguous_kind_is_rejected(entries: list[str]) -> None:
    with pytest.raises(InvalidArgument, match="either a single count or distinct names"):
        parse_node_resources(entries)
