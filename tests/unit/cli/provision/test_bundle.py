"""Tests the wheel that the client makes of its own files."""

import io
import shutil
import tomllib
import zipfile
from pathlib import Path

import pytest

from cli.api.errors import CliError
from cli.provision.bundle import ReleaseBundle, build_bundle
from examples.lab.host import REPO


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """Return a small checkout that has the packages of the real wheel."""
    root, project = tmp_path / "checkout", (REPO / "pyproject.toml").read_text()
    packages = tomllib.loads(project)["tool"]["hatch"]["build"]["targets"]["wheel"]["only-include"]
    extra = ["dashboard/dist/index.html", "cli/__pycache__/a.pyc", "cli/.DS_Store", "tests/a.py"]
    for name in [*(f"{package}/a.py" for package in packages), *extra]:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(name)
    (root / "pyproject.toml").write_text(project)
    for name in ("common/version.py", "shoal/requirements.txt"):
        shutil.copy(REPO / name, root / name)
    return root


def open_wheel(bundle: ReleaseBundle) -> zipfile.ZipFile:
    archive = zipfile.ZipFile(io.BytesIO(bundle.data))
    [name] = [name for name in archive.namelist() if name.startswith("shoal-")]
    return zipfile.ZipFile(io.BytesIO(archive.read(name)))


def test_checkout_is_packed_in_the_layout_of_the_wheel(checkout: Path) -> None:
    names = {name for name in open_wheel(build_bundle("", checkout)).namelist() if name.startswith("shoal/")}
    nested = {f"shoal/{package}/a.py" for package in ("cli", "common", "manager", "worker")}
    assert names == {
        "shoal/a.py",
        *nested,
        "shoal/common/version.py",
        "shoal/requirements.txt",
        "shoal/dashboard/dist/index.html",
    }


def test_installed_client_packs_the_same_release_as_its_checkout(checkout: Path, tmp_path: Path) -> None:
    bundle = build_bundle("", checkout)
    open_wheel(bundle).extractall(tmp_path / "site-packages")
    assert build_bundle("", tmp_path / "site-packages/shoal") == bundle


def test_release_name_changes_with_the_code(checkout: Path) -> None:
    before = build_bundle("", checkout).name
    (checkout / "worker/a.py").write_text("changed")
    assert build_bundle("", checkout).name != before


def test_shoal_never_comes_from_the_wheels_directory(checkout: Path, tmp_path: Path) -> None:
    (tmp_path / "shoal-99-py3-none-any.whl").touch()
    with pytest.raises(CliError, match="contains no wheels"):
        build_bundle(str(tmp_path), checkout)
    (tmp_path / "h2-4-py3-none-any.whl").touch()
    names = zipfile.ZipFile(io.BytesIO(build_bundle(str(tmp_path), checkout).data)).namelist()
    assert "h2-4-py3-none-any.whl" in names
    assert "shoal-99-py3-none-any.whl" not in names
