"""Tests the list of variables that the dashboard shows before a stack follows a repository."""

from contextlib import chdir
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from cli.follow.project import describe_followed_project
from common.compose.variables import StoredVariables

JOB = {"stack": "shop", "path": ".", "explicit_path": True, "source": {"Commit": "1"}, "finds_variables": True}


def describe_checkout(directory: Path, files: dict[str, str], **stored: str) -> list[dict[str, Any]]:
    for name, text in files.items():
        (directory / name).write_text(text)
    node = Mock(fetch_stack_summary=lambda _: {})
    with chdir(directory):
        return [*describe_followed_project(JOB, StoredVariables(stored), node)]


def with_web(settings: str) -> dict[str, str]:
    return {"compose.yaml": f"services: {{web: {{image: app, {settings}}}}}"}


@pytest.mark.parametrize(
    ("files", "names"),
    [
        (with_web("environment: [A, B=$$C, SHOAL_COMMIT], build: {args: [D]}"), "A D"),
        (with_web("volumes: ['${A:?}:/data'], profiles: [debug]"), "A"),
        (with_web("user: '${A:?}'") | {"compose.override.yaml": "services: {web: {user: root}}"}, "A"),
        (with_web("user: $A") | {".env": "A=${B:?}\nUNUSED=1"}, "A B"),
        (with_web("env_file: .env") | {".env": "A=sample"}, "A"),
        (with_web("env_file: web.env") | {"web.env": "URL=$A"}, "A"),
        ({"compose.yaml": "include: ['${A:-b}.yaml']", "b.yaml": "services: {web: {image: '${B:?}'}}"}, "A B"),
    ],
)
def test_every_kind_of_use_is_listed(tmp_path: Path, files: dict[str, str], names: str) -> None:
    _, *events = describe_checkout(tmp_path, files)
    assert [event["Variable"]["Name"] for event in events] == names.split()


def test_defaults_and_sources_are_listed_without_values(tmp_path: Path) -> None:
    files = with_web("command: '${A:?} ${B:-changeme} $C $D', env_file: web.env") | {".env": "C=$D"}
    assert describe_checkout(tmp_path, files, D="hush")[1:] == [
        {"Variable": {"Name": "A", "Required": True, "Default": "", "Source": ""}},
        {"Variable": {"Name": "B", "Required": False, "Default": "changeme", "Source": ""}},
        {"Variable": {"Name": "C", "Required": False, "Default": "", "Source": ".env"}},
        {"Variable": {"Name": "D", "Required": False, "Default": "", "Source": "cluster"}},
        {"MissingEnvFile": "web.env"},
    ]


@pytest.mark.parametrize(
    ("stored", "is_missing"),
    [({}, True), ({"COMPOSE_FILE": "compose.yaml"}, True), ({"A": "1"}, True), ({".env:A": "1"}, False)],
)
def test_only_an_import_replaces_a_missing_dotenv(tmp_path: Path, stored: dict[str, str], is_missing: bool) -> None:
    events = describe_checkout(tmp_path, with_web("env_file: .env"), **stored)
    assert ({"MissingEnvFile": ".env"} in events) == is_missing


@pytest.mark.parametrize(("settings", "names"), [("env_file: .env", ["A", "B"]), ("user: $B", ["B"])])
def test_example_adds_the_variables_that_reach_a_service(tmp_path: Path, settings: str, names: list[str]) -> None:
    example = "\ufeff# Copy this file\r\nexport A='pa$s'\r\nB=\r\nC='unbalanced\r\n"
    events = describe_checkout(tmp_path, with_web(settings) | {".env.example": example})
    assert [event["Variable"]["Name"] for event in events if "Variable" in event] == names
    assert [event["Example"] for event in events if "Example" in event] == [
        {"File": ".env.example", "Name": "A", "Value": "pa$s"},
        {"File": ".env.example", "Name": "B", "Value": ""},
    ]


def test_raw_env_files_are_named(tmp_path: Path) -> None:
    assert {"RawEnvFile": "a.env"} in describe_checkout(tmp_path, with_web("env_file: [{path: a.env, format: raw}]"))
