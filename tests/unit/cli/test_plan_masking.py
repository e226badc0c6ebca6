"""Tests that printed plans hide the values of environment variables unless the user asks for them."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from cli.main import run_command_line
from tests.unit.cli.fake import fake_daemon, json_response

STACK_PATH = "/shoal/v1/cluster/stacks/shop"
FIELDS = [
    {"Name": "environment.PASSWORD", "Old": "old-s3cret", "New": "new-s3cret"},
    {"Name": "environment.WORKERS", "New": "4"},
    {"Name": "command", "Old": '["serve","old-s3cret"]', "New": '["serve","new-s3cret","-w","4"]'},
    {"Name": "post_start.0.Env", "New": '["TOKEN=hook-s3cret"]'},
]
STEP = {"Kind": "service", "Name": "shop_web", "Action": "update", "Fields": FIELDS, "Shown": FIELDS}
PLAN = {"Name": "shop", "Changed": True, "Steps": [STEP]}


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    (tmp_path / "compose.yaml").write_text("name: shop\nservices: {web: {image: app}}")
    monkeypatch.chdir(tmp_path)
    bodies = {
        "GET /info": {"Name": "server", "Swarm": {"NodeID": "n1"}, "RegistryConfig": {"Asks": True}},
        "GET /services": [],
        f"POST {STACK_PATH}": PLAN,
        f"POST {STACK_PATH}/rollback": PLAN,
    }
    with fake_daemon(tmp_path, {key: json_response(body) for key, body in bodies.items()}) as daemon:
        monkeypatch.setenv("SHOAL_HOST", daemon.url)
        yield


@pytest.mark.parametrize(
    "command", ["plan", "plan --json", "up --dry-run", "up --dry-run --json", "stack rollback --dry-run shop"]
)
def test_values_are_shown_only_on_request(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    run_command_line(command.split())
    masked = capsys.readouterr().out
    assert "environment.PASSWORD" in masked
    assert "s3cret" not in masked

    run_command_line([*command.split(), "--show-values"])
    assert capsys.readouterr().out.count("s3cret") >= 5


def test_masked_plan_still_shows_what_is_added_and_what_changes(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command_line(["plan", "--json"]) == 2
    assert json.loads(capsys.readouterr().out)["Steps"][0]["Fields"][:3] == [
        {"Name": "environment.PASSWORD", "Old": "***", "New": "***"},
        {"Name": "environment.WORKERS", "New": "***"},
        {"Name": "command", "Old": '["serve","***"]', "New": '["serve","***","-w","4"]'},
    ]
