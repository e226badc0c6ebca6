"""The comparison accepts compatible changes and reports the others."""

from enum import Enum
from typing import Any

import pytest
from msgspec import defstruct, field

from tests.unit.formats.literals import find_missing_literals, parse_literal
from tests.unit.formats.structs import StructureDescriber, find_breaking_changes

TERM, INDEX = ("term", int), ("index", int)
ENTRY = defstruct("Entry", [TERM, INDEX])
TAGGED = defstruct("Entry", [TERM], tag=True)
ARRAY = defstruct("Entry", [TERM, INDEX], array_like=True)


def compare(old: Any, new: Any) -> list[str]:
    recorded, current = (StructureDescriber({"root": kind}).formats["root"] for kind in (old, new))
    return list(find_breaking_changes(recorded, current))


@pytest.mark.parametrize(
    ("old", "new"),
    [
        pytest.param(ENTRY, defstruct("Other", [INDEX, ("epoch", int, field(name="term"))]), id="pinned field"),
        pytest.param(TAGGED, defstruct("Other", [TERM], tag="Entry"), id="pinned tag"),
        pytest.param(ENTRY, defstruct("Entry", [TERM, INDEX, ("size", int, 0)]), id="new optional field"),
        pytest.param(TAGGED, TAGGED | defstruct("Other", [INDEX], tag=True), id="new message"),
        pytest.param(ARRAY, defstruct("Entry", [("epoch", int), INDEX], array_like=True), id="renamed position"),
    ],
)
def test_compatible_struct_change_is_accepted(old: Any, new: Any) -> None:
    assert compare(old, new) == []


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (ENTRY, defstruct("Entry", [("epoch", int), INDEX]), "missing: .term: int"),
        (ENTRY, defstruct("Entry", [("term", str), INDEX]), "missing: .term: int"),
        (ENTRY, defstruct("Entry", [TERM, INDEX, ("size", int)]), "needs a default: .size is required"),
        (ENTRY, ARRAY, "missing: (root): object"),
        (TAGGED, defstruct("Other", [TERM], tag=True), "missing: (type=Entry): object"),
        (ARRAY, defstruct("Entry", [INDEX, TERM], array_like=True), "moved: [0] is named term"),
        (Enum("State", {"UP": "up"}), Enum("State", {"UP": "ready"}), 'missing: (root): "up"'),
        (
            defstruct("Entry", [("term", int, 0)], omit_defaults=True),
            defstruct("Entry", [("term", int, 1)], omit_defaults=True),
            "missing: .term: int = 0",
        ),
        (
            tuple[ENTRY, ENTRY],
            tuple[ENTRY, defstruct("Entry", [("epoch", int), INDEX])],
            "missing: [1].term: int",
        ),
    ],
)
def test_breaking_struct_change_is_reported(old: Any, new: Any, expected: str) -> None:
    assert expected in compare(old, new)


def compare_literals(*current: str) -> list[str]:
    recorded = [parse_literal("ID Name  # nodes.py"), parse_literal("ID Name  # tasks.py")]
    return list(find_missing_literals(recorded, [*map(parse_literal, current)]))


def test_literal_may_move_and_gain_names() -> None:
    assert compare_literals("ID Name Role  # api.py", "ID Name  # api.py") == []


def test_literal_with_the_same_names_does_not_hide_a_rename() -> None:
    (change,) = compare_literals("ID Name  # nodes.py", "ID Title  # tasks.py")
    assert change == "missing: Name, recorded as: ID Name  # tasks.py"
