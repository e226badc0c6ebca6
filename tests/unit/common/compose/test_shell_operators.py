"""Tests the warning about a command string that Docker Compose cuts off at a shell operator."""

import json
from pathlib import Path

import pytest

from common.composefile.load import load_compose


def warnings_for(directory: Path, command: object, *, compose_mode: bool = True) -> list[str]:
    file = directory / "compose.yaml"
    file.write_text(f"name: shop\nservices:\n  web:\n    image: x\n    command: {json.dumps(command)}\n")
    return load_compose([str(file)], {}, compose_mode=compose_mode).warnings


@pytest.mark.parametrize(("command", "operator"), [("a && b", "&&"), ("a; b", ";"), ("a | b", "|"), ("a 2>log", "2>")])
def test_ignored_part_of_a_command_is_reported_with_the_fix(tmp_path: Path, command: str, operator: str) -> None:
    (warning,) = warnings_for(tmp_path, command)
    assert "line 5" in warning
    assert f"everything from `{operator}` on is ignored" in warning
    assert "sh -c" in warning


@pytest.mark.parametrize("command", ["sh -c 'a && b'", "a;", r"find -exec a \;", ["a", "&&", "b"], "a 'unterminated"])
def test_complete_command_causes_no_warning(tmp_path: Path, command: object) -> None:
    assert warnings_for(tmp_path, command) == []
