"""Tests that the sandboxed compose file reader preloads every module that it may need, since it cannot import once confined."""

import ast
import subprocess
import sys
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path

import pytest

from common.errors import InvalidArgument
from common.model import Deployment
from worker.api.projects import compose_file
from worker.api.projects.reading import read_compose_project


async def read_confined(directory: Path, keys: str, encoding: str = "utf-8") -> Deployment:
    directory.chmod(0o755)
    (directory / compose_file.COMPOSE_FILE_NAME).write_text(
        f"services: {{web: {{image: busybox, {keys}}}}}\n", encoding=encoding
    )
    return await compose_file.load_compose_file(directory, compose_file.COMPOSE_FILE_NAME, "shop")


@pytest.mark.parametrize(
    ("keys", "encoding"),
    [
        ("x-shoal: {web: bücher.example}, expose: [80]", "utf-8"),
        ("x-shoal: {web: xn--bcher-kva.example}, expose: [80]", "utf-8"),
        ("x-shoal: {schedule: {cron: '0 3 * * *', timezone: Europe/Berlin}}", "utf-8"),
        ("command: echo Grüße", "utf-16"),
    ],
)
async def test_confined_reader_matches_unconfined_reader(tmp_path, keys, encoding):
    confined = await read_confined(tmp_path, keys, encoding)
    assert confined == read_compose_project(str(tmp_path / compose_file.COMPOSE_FILE_NAME), "shop")


async def test_confined_reader_suggests_corrections_for_typos(tmp_path):
    with pytest.raises(InvalidArgument, match="did you mean 'command'"):
        await read_confined(tmp_path, "comand: sleep 1")


def lazy_imports(module: str) -> Iterator[str]:
    """Yield the modules that are imported inside the functions of `module`."""
    tree = ast.parse(Path(find_spec(module).origin).read_text())
    for function in (node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)):
        for node in ast.walk(function):
            if isinstance(node, ast.Import):
                yield from (alias.name for alias in node.names)
            elif isinstance(node, ast.ImportFrom):
                yield node.module


def test_confined_reader_needs_no_import_after_the_chroot():
    code = "import sys, worker.api.projects.reading; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    lazy = {name for module in loaded if module.startswith(("common.", "worker.")) for name in lazy_imports(module)}
    assert "yaml" in loaded
    assert lazy - {*loaded} == set()
