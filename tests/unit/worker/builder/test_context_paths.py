"""Tests determining which context paths a Dockerfile reads."""

from pathlib import Path

import pytest

from worker.builder.context_paths import referenced_context_paths, traverses_symlink


@pytest.mark.parametrize(
    ("lines", "paths"),
    [
        ("RUN true", ()),
        ("COPY ./a/ /b/../c package*.json /to/", ("a", "c", "package*.json")),
        ("COPY a/*/b c/**  d/e?f /to/", ("a", "c", "d/e?f")),
        ("COPY --from=other . /\nADD https://example.com/a /\nCOPY <<END /a\ntext\nEND", ()),
        ("RUN --mount=source=a,target=/m --mount=type=cache,target=/c --mount=from=other,target=/o true", ("a",)),
        ("COPY a /\nFROM scratch\nADD b /", ("a", "b")),
        ("COPY a . /to/", None),
        ("COPY ../.. /", None),
        ("COPY */a /to/", None),
        ("COPY a/$NAME /", None),
        ("COPY a[bc] /to/", None),
        ("COPY !a /", None),
        ('COPY ["a b", "/"]', None),
        ("RUN --mount=target=/m true", None),
        ("COPY", None),
    ],
)
def test_context_paths_are_derived_from_dockerfile(lines: str, paths: tuple[str, ...] | None) -> None:
    assert referenced_context_paths(f"FROM scratch\n{lines}\n") == paths


@pytest.mark.parametrize(
    ("path", "expected"), [("d", False), ("no/*", False), ("d/link", True), ("d/link/a", True), ("d/*k", True)]
)
def test_symlinks_along_a_path_are_detected(tmp_path: Path, path: str, expected: bool) -> None:
    (tmp_path / "d").mkdir()
    (tmp_path / "d/.hidden").touch()
    (tmp_path / "d/link").symlink_to("nowhere")
    assert traverses_symlink(tmp_path, [path]) is expected
