"""Tests the `build` key of compose services: build order and inputs."""

import os
from pathlib import Path

import pytest

from cli.api.errors import CliError
from cli.compose.find import ComposeProject
from cli.stack.build.config import ServiceImageBuild, plan_builds
from common.composefile.load import load_compose


def load_builds(directory: Path, services: str) -> dict[str, ServiceImageBuild]:
    (directory / "compose.yaml").write_text(f"services: {{{services}}}")
    return plan_builds(ComposeProject("shop", load_compose([str(directory / "compose.yaml")], {})))


def test_images_used_as_contexts_are_built_first(tmp_path: Path) -> None:
    contexts = "{base: 'service:base', db: 'service:db', far: 'https://x/y.git', near: ../near}"
    web = f"web: {{build: {{additional_contexts: {contexts}, ssh: [default, own=~/key]}}}}"
    builds = load_builds(tmp_path, f"{web}, db: {{image: 'db:1'}}, base: {{build: .}}")
    assert [*builds] == ["base", "web"]
    sources = builds["web"].with_context_images({"base": "sha256:1", "db": "db:1"}).sources
    assert sources.contexts == {
        "base": "docker-image://sha256:1",
        "db": "docker-image://db:1",
        "far": "https://x/y.git",
        "near": str(tmp_path.parent / "near"),
    }
    assert sources.agents == [("default", ()), ("own", (os.path.expanduser("~/key"),))]


@pytest.mark.parametrize(
    ("services", "message"),
    [
        ("a: {build: {additional_contexts: {x: 'service:b'}}}", "line 1: .*service 'b' is not defined in the project"),
        ("a: {build: {additional_contexts: [x]}}", "context x has no location: expected x=LOCATION"),
        (
            "a: {build: {additional_contexts: {x: 'service:b'}}}, b: {build: {additional_contexts: {x: 'service:a'}}}",
            "build dependency cycle: (a → b → a|b → a → b)",
        ),
    ],
)
def test_invalid_or_cyclic_additional_contexts_are_rejected(tmp_path: Path, services: str, message: str) -> None:
    with pytest.raises(CliError, match=message) as caught:
        load_builds(tmp_path, services)
    assert caught.value.exit_code == 15
