"""Tests which services an attached `shoal up` follows, waits for, stops and recreates."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from cli.api.errors import CliError
from cli.commands.stack.up import up
from cli.compose.find import ComposeProjectOptions, load_compose_project
from cli.flags.typed import read_options
from cli.stack.up_options import UpOptions
from cli.stack.watch.attached import Attachment, choose_attachment

COMPOSE = """
name: shop
services:
  db: {image: db}
  mail: {image: mail, attach: false}
  web: {image: app, depends_on: [db]}
"""


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "compose.yaml").write_text(COMPOSE)
    monkeypatch.chdir(tmp_path)


def parse(line: str) -> UpOptions:
    return read_options(UpOptions, up.make_context("up", line.split()).params)


def choose(line: str, *, is_development: bool) -> Attachment:
    options = parse(line)
    project = load_compose_project(ComposeProjectOptions(services=options.names))
    return choose_attachment(SimpleNamespace(is_development=is_development), project, options)


@pytest.mark.parametrize(
    ("line", "is_development", "logged", "awaited", "owned"),
    [
        ("--menu=false", True, "db web", "db mail web", "db mail web"),
        ("web", True, "web", "web", "web"),
        ("web", False, "db web", "web", "db web"),
        ("--attach db web", False, "db", "web", "db web"),
        ("--attach-dependencies web", True, "db web", "web", "web"),
        ("--attach db web", True, "db", "web", "web"),
        ("--attach shop_mail", False, "mail", "mail", "db mail web"),
        ("--no-attach db", False, "web", "mail web", "db mail web"),
        ("--no-attach mail --no-attach db db", False, "", "db", "db"),
    ],
)
def test_options_select_the_services(line: str, is_development: bool, logged: str, awaited: str, owned: str) -> None:
    assert choose(line, is_development=is_development)[:3] == (logged.split(), awaited.split(), owned.split())


@pytest.mark.parametrize(("line", "expected"), [("web", True), ("", False)])
def test_failed_dependency_fails_only_named_services_on_a_server(line: str, expected: bool) -> None:
    assert choose(line, is_development=False).fails_with_dependency == expected


@pytest.mark.parametrize("line", ["--attach mail web", "--no-attach wbe"])
def test_unknown_or_unselected_service_is_rejected(line: str) -> None:
    with pytest.raises(CliError, match="attach: no such service"):
        choose(line, is_development=True)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("--force-recreate", "db web"),
        ("--force-recreate web", "web"),
        ("--always-recreate-deps web", "db"),
        ("--always-recreate-deps", ""),
        ("-V web", "web"),
        ("-V", ""),
    ],
)
def test_options_select_the_recreated_services(line: str, expected: str) -> None:
    assert parse(line).select_recreated(["db", "web"]) == expected.split()
