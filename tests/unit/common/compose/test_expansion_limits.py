"""Tests the limits on small compose files that expand into huge projects."""

from pathlib import Path

import pytest

from common import limits
from common.composefile import budget
from common.composefile.dotenv import read_dotenv
from common.composefile.load import load_compose
from common.errors import InvalidArgument


def write_compose_files(folder: Path, **files: str) -> list[str]:
    for name, text in files.items():
        (folder / f"{name}.yaml").write_text(text)
    return [str(folder / "compose.yaml")]


def test_exponential_variable_expansion_is_rejected_with_line_number(tmp_path: Path) -> None:
    lines = ["A0=xxxxxxxxxx", *(f"A{number}={f'${{A{number - 1}}}' * 10}" for number in range(1, 10))]
    (tmp_path / ".env").write_text("\n".join(lines))
    with pytest.raises(InvalidArgument, match=r"\.env, line 7: interpolated value exceeds 1 MiB"):
        read_dotenv(str(tmp_path / ".env"), {})


def test_total_interpolated_size_is_limited(tmp_path: Path) -> None:
    labels = "\n".join(f"      l{number}: $A" for number in range(100))
    path = write_compose_files(tmp_path, compose=f"services:\n  web:\n    labels:\n{labels}")
    with pytest.raises(InvalidArgument, match=r"compose\.yaml, line 68: .*l64: .* exceed 64 MiB in total"):
        load_compose(path, {"A": "x" * limits.MAX_EXPANSION})


def test_number_of_included_files_is_limited(tmp_path: Path) -> None:
    files = {f"f{number}": f"include: [f{number + 1}.yaml, ./f{number + 1}.yaml]" for number in range(15)}
    path = write_compose_files(tmp_path, compose="include: [f0.yaml]", f15="services: {a: {image: x}}", **files)
    with pytest.raises(
        InvalidArgument, match=r"compose\.yaml, line 1: include\[0\]: too many includes: the limit is 1000"
    ):
        load_compose(path, {})


def test_include_depth_is_limited(tmp_path: Path) -> None:
    files = {f"f{number}": f"include: [f{number + 1}.yaml]" for number in range(101)}
    path = write_compose_files(tmp_path, compose="include: [f0.yaml]", f101="services: {a: {image: x}}", **files)
    with pytest.raises(InvalidArgument, match="nested more than 100 levels deep"):
        load_compose(path, {})


def test_number_of_values_produced_by_extends_is_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(budget, "MAX_PROJECT_VALUES", 2000)
    services = (f"  s{n}: {{image: x, environment: {{V{n}: 1}}, extends: s{n - 1}}}" for n in range(1, 100))
    path = write_compose_files(tmp_path, compose="\n".join(["services:", "  s0: {image: x}", *services]))
    with pytest.raises(InvalidArgument, match=r"services\.s\d+\.extends: the project has more than 2000 values"):
        load_compose(path, {})


def test_extends_chain_length_is_limited(tmp_path: Path) -> None:
    services = (f"  s{number}: {{extends: s{number + 1}}}" for number in range(600))
    path = write_compose_files(tmp_path, compose="\n".join(["services:", *services, "  s600: {image: x}"]))
    with pytest.raises(InvalidArgument, match="the extends chain exceeds 500 services"):
        load_compose(path, {})


def test_a_file_that_many_services_extend_is_read_once(tmp_path: Path) -> None:
    others = "\n".join(f"  x{number}: {{image: x}}" for number in range(1000))
    services = (f"  s{number}: {{extends: {{file: base.yaml, service: a}}}}" for number in range(900))
    base = f"services:\n  a: {{image: base}}\n{others}"
    path = write_compose_files(tmp_path, compose="\n".join(["services:", *services]), base=base)
    assert load_compose(path, {})["services"]["s899"] == {"image": "base"}


def test_size_of_aliased_text_is_limited(tmp_path: Path) -> None:
    path = write_compose_files(tmp_path, compose=f"x-a: &a [{'a' * 100_000}]\nx-b: [{'*a, ' * 9000}]")
    with pytest.raises(InvalidArgument, match="line 2: the file's aliases expand to more than"):
        load_compose(path, {})
