"""Tests which checkouts of a followed repository are rejected before anything is built."""

from pathlib import Path

import pytest

from cli.compose.find import ComposeProjectOptions, ProjectLoader
from cli.follow.boundary import check_inside_checkout
from common.compose.errors import ComposeError


def check(root: Path, settings: str) -> None:
    (root / "Dockerfile").write_text("FROM scratch\nCOPY . /\n")
    (root / "compose.yaml").write_text(f"services: {{web: {{image: web, {settings}}}}}")
    options = ComposeProjectOptions(files=[str(root / "compose.yaml")], name="shop")
    check_inside_checkout(ProjectLoader(options, shell={}).load(), root)


@pytest.mark.parametrize("settings", ["build: ..", "build: link", "volumes: ['./link:/a']", "volumes: ['./.git:/a']"])
def test_path_outside_the_checkout_is_rejected(tmp_path: Path, settings: str) -> None:
    (tmp_path / "link").symlink_to("..")
    with pytest.raises(ComposeError, match="outside the repository"):
        check(tmp_path, settings)


def test_checkout_itself_and_absolute_mounts_are_accepted(tmp_path: Path) -> None:
    (tmp_path / ".git/branches").mkdir(parents=True)
    check(tmp_path, "build: ., volumes: ['.:/app', './data:/a', '/data:/b']")


def test_unfetched_content_is_rejected_unless_the_build_ignores_it(tmp_path: Path) -> None:
    (tmp_path / "theme").mkdir()
    (tmp_path / "logo.png").write_text("version https://git-lfs.github.com/spec/v1\n")
    for ignored, message in (("theme", "logo.png is a Git LFS file"), ("logo.png", "theme is a submodule")):
        (tmp_path / ".dockerignore").write_text(ignored)
        with pytest.raises(ComposeError, match=message):
            check(tmp_path, "build: .")

    (tmp_path / ".dockerignore").write_text("theme\nlogo.png")
    check(tmp_path, "build: .")


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ("volumes: ['./site:/a:ro']", "site/theme is a submodule"),
        ("volumes: ['./site/theme/css:/a']", "site/theme is a submodule"),
        ("env_file: [{path: site/theme/.env, required: false}]", "site/theme is a submodule"),
        ("build: {context: site/theme, dockerfile: ../../Dockerfile}", "site/theme is a submodule"),
        ("volumes: ['./logo.png:/a']", "logo.png is a Git LFS file"),
        ("configs: [logo]}}\nconfigs: {logo: {file: logo.png", "logo.png is a Git LFS file"),
    ],
)
def test_unfetched_content_is_rejected_wherever_it_is_used(tmp_path: Path, settings: str, message: str) -> None:
    (tmp_path / "site/theme").mkdir(parents=True)
    (tmp_path / "logo.png").write_text("version https://git-lfs.github.com/spec/v1\n")
    with pytest.raises(ComposeError, match=message):
        check(tmp_path, settings)
