"""Tests the build hook that packages the dashboard. Hatchling is stubbed, since only build environments have it."""

import importlib.util
import sys
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any

import pytest

HOOK = Path(__file__).parents[3] / "packaging/page.py"
BUILD = "#!/bin/sh\nmkdir -p dashboard/dist && echo new >dashboard/dist/index.html\n"


@pytest.fixture
def tree(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a fake checkout with a stub npm and an instant dashboard build."""
    (tmp_path / "packaging").mkdir()
    for file, text in ((tmp_path / "packaging/dashboard", BUILD), (tmp_path / "bin/npm", "#!/bin/sh\n")):
        file.parent.mkdir(exist_ok=True)
        file.write_text(text)
        file.chmod(0o755)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:/usr/bin:/bin")
    return tmp_path


def run_build_hook(
    tree: Path, monkeypatch: pytest.MonkeyPatch, target: str = "wheel", version: str = "standard"
) -> Any:
    """Run the hook and return (source path -> path in the package, warnings)."""
    name = "hatchling.builders.hooks.plugin.interface"
    monkeypatch.setitem(sys.modules, name, ModuleType(name))
    sys.modules[name].BuildHookInterface = object  # type: ignore[attr-defined]
    spec = importlib.util.spec_from_file_location("page", HOOK)
    assert spec is not None
    assert spec.loader is not None
    spec.loader.exec_module(module := importlib.util.module_from_spec(spec))
    hook, data, warnings = module.Page(), {"force_include": {}}, []
    hook.root, hook.target_name = str(tree), target
    hook.app = SimpleNamespace(display_warning=warnings.append)
    hook.initialize(version, data)
    return data["force_include"], warnings


@pytest.mark.parametrize(("target", "destination"), [("wheel", "shoal/dashboard/dist"), ("sdist", "dashboard/dist")])
def test_dashboard_is_built_and_included(
    tree: Path, monkeypatch: pytest.MonkeyPatch, target: str, destination: str
) -> None:
    assert run_build_hook(tree, monkeypatch, target) == ({str(tree / "dashboard/dist"): destination}, [])


def test_sdist_reuses_its_prebuilt_dashboard(tree: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tree / "PKG-INFO").touch()
    (tree / "dashboard/dist").mkdir(parents=True)
    (tree / "dashboard/dist/index.html").write_text("old")
    assert run_build_hook(tree, monkeypatch)[0]
    assert (tree / "dashboard/dist/index.html").read_text() == "old"


def test_dashboard_is_omitted_without_npm(tree: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tree / "bin/npm").unlink()
    monkeypatch.setenv("PATH", f"{tree}/bin")
    assert run_build_hook(tree, monkeypatch) == ({}, [])


def test_failed_dashboard_build_is_a_warning(tree: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tree / "packaging/dashboard").write_text("#!/bin/sh\nexit 1\n")
    files, warnings = run_build_hook(tree, monkeypatch)
    assert files == {}
    assert "`shoal dashboard`" in warnings[0]


def test_an_editable_installation_builds_nothing(tree: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert run_build_hook(tree, monkeypatch, version="editable") == ({}, [])
    assert not (tree / "dashboard").exists()
