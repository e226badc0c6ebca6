"""Tests when a deploy warns about a published database, and when it asks."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from cli.compose.find import ComposeProjectOptions, load_compose_project
from cli.stack.checks.database_ports import check_database_ports
from cli.stack.checks.finding import Finding, Severity
from cli.stack.confirm import confirmation


@pytest.mark.parametrize(
    ("is_remote", "is_development", "expected"),
    [(True, False, [Severity.WARNING]), (False, False, [Severity.ADVICE]), (False, True, [])],
)
def test_severity_depends_on_the_target(
    is_remote: bool, is_development: bool, expected: list[Severity], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "compose.yaml").write_text("{name: shop, services: {db: {image: db, ports: ['5432:5432']}}}")
    monkeypatch.chdir(tmp_path)
    checkout = SimpleNamespace(project=load_compose_project(ComposeProjectOptions()))
    stack = SimpleNamespace(is_remote=is_remote, is_on_development_node=is_development, published_database_ports=[])
    assert [finding.severity for finding in check_database_ports(checkout, stack)] == expected


@pytest.mark.parametrize("is_interactive", [True, False])
def test_advice_is_printed_once_and_never_asks(
    is_interactive: bool, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(confirmation, "is_interactive", lambda: is_interactive)
    asking = confirmation.Confirmation(yes=False)
    for _ in range(2):
        asking.confirm([Finding("open port", Severity.ADVICE)])
    assert not asking.has_asked
    assert capsys.readouterr() == ("", "WARNING: open port\n")
