"""Tests that the processes which run file jobs start quickly."""

import subprocess
import sys

import pytest


def list_imports(module: str) -> set[str]:
    script = f"import sys, {module}; print(*sys.modules)"
    imported = set(subprocess.check_output([sys.executable, "-c", script], text=True).split())
    assert module in imported
    return imported


@pytest.mark.parametrize("module", ["worker.images.child", "worker.builder.files.helper"])
def test_file_helper_does_not_import_asyncio(module: str) -> None:
    assert "asyncio" not in list_imports(module)


def test_file_helper_imports_slow_modules_on_demand() -> None:
    slow = {"hashlib", "pathlib", "queue", "shutil", "worker.images.job_types"}
    assert not slow & (list_imports("worker.images.child") - list_imports("sys"))
