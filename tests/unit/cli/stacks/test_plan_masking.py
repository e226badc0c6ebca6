"""Tests that printed plans hide the values of environment variables unless the user asks for them."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from cli.main import run_command_line
from cli.stack.commit.plan_masking import mask_plan_values
from common.compose.errors import ComposeError
from common.composefile.commands import split_command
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


@pytest.mark.parametrize("password", ['s3cret"x"', "s3cret\\x", "s3cret x", "s3cret\nx", "s3cret;x"])
@pytest.mark.parametrize("quote", ["", "'"])
def test_password_is_masked_after_a_command_is_split(password: str, quote: str) -> None:
    arguments = split_command(f"serve --key={quote}{password}{quote} -v", "", compose_mode=True)
    command = {"Name": "command", "New": json.dumps(arguments)}
    variable = {"Name": "environment.KEY", "New": password}
    assert "s3cret" not in str(mask_plan_values({"Steps": [{"Fields": [command]}]}, [password]))
    assert "s3cret" not in str(mask_plan_values({"Steps": [{"Fields": [command, variable]}]}))


def test_invalid_command_is_not_quoted_in_the_error() -> None:
    with pytest.raises(ComposeError, match="at position 8: write"):
        split_command("serve x's3cret", "", compose_mode=True)


def test_stored_tag_does_not_mask_the_image_of_an_import() -> None:
    plan = {"Steps": [{"Fields": [{"Name": "keep image", "New": "app:latest"}]}]}
    assert mask_plan_values(plan, ["latest"]) == plan
