"""Tests that the old spellings of renamed flags and values are rejected with the current one."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import pytest

from cli.catalog import ROOT, load_command
from cli.commands.service.create import create
from cli.commands.service.update import update
from cli.main import run_command_line
from cli.service.spec import apply_update_options, build_service_spec
from tests.unit.cli.fake import FakeDaemon, json_response
from tests.unit.cli.parsing import parse_args

# command, old flag, current flag, the rest of the command line
FLAGS = [
    ("cluster backup", "--unsealed", "--unencrypted", " file"),
    ("registry update", "--patience", "--replace-after", " 10m"),
    ("service create", "--one-by-one", "--ordered-start", " busybox"),
    ("service create", "--update-then", "--update-promote-after", "=5m busybox"),
    ("service update", "--one-by-one", "--ordered-start", "=false web"),
    ("stack follow", "--account", "--registry-auth", " registry.example.com repository"),
    ("volume restore", "--node", "--from-node", " node2 data"),
    ("volume restore", "--set-aside", "--rename-existing", " data"),
    ("web update", "--account", "--eab-key-id", " id"),
    ("web update", "--account-key-file", "--eab-key-file", " file"),
]


@pytest.fixture
def daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeDaemon]:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))
    fake = FakeDaemon(tmp_path / "d.sock", {})
    yield fake
    fake.close()


def parse_params(path: str, args: str) -> dict[str, Any]:
    group, name = path.split()
    return parse_args(load_command(ROOT[group].target[name]), *args.split()).params


def spec_from_create(args: str) -> dict[str, Any]:
    return build_service_spec(parse_args(create, *args.split(), "busybox"))


@pytest.mark.parametrize(("path", "old", "current", "rest"), FLAGS)
def test_old_flag_is_rejected_with_the_current_one(
    daemon: FakeDaemon, path: str, old: str, current: str, rest: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert parse_params(path, current + rest)
    assert run_command_line(["-H", daemon.url, *path.split(), *(old + rest).split()]) == 125
    assert f"{old} was renamed: use {current}\n" in capsys.readouterr().err
    assert not daemon.requests


@pytest.mark.parametrize(
    ("args", "old", "current"),
    [
        ("registry {}", "accounts", "credentials"),
        ("swarm update --volumes {}", "home", "pinned"),
        ("notify add ops https://a.example.com --only {}", "accounts", "credentials"),
        ("service create --web address=a.com,{}=b.com busybox", "also", "redirect-from"),
        ("service update --web-add address=a.com,{}=b web", "accounts", "basic-auth-secret"),
        ("service create -l {}=ann:hash busybox", "shoal.web.users", "shoal.web.basic_auth_users"),
        ("service update --label-add {}=b.com web", "shoal.web.also", "shoal.web.redirect_from"),
        ("service create --mount target=/d,volume-label={}=never busybox", "shoal.after", "shoal.failover_after"),
        ("service update --mount-add target=/d,volume-label={}=sync web", "shoal.before", "shoal.pre_copy"),
    ],
)
def test_old_command_or_value_is_rejected_with_the_current_one(
    daemon: FakeDaemon, args: str, old: str, current: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_command_line(["-H", daemon.url, *args.format(old).split()]) != 0
    assert f"{old} was renamed: use {current}\n" in capsys.readouterr().err
    assert not daemon.requests


def test_values_and_container_arguments_are_not_checked() -> None:
    params = parse_params("service create", "--hostname --update-then busybox --one-by-one")
    assert (params["hostname"], params["words"]) == ("--update-then", ("--one-by-one",))


@pytest.mark.parametrize(
    ("args", "expected"),
    [
        ("swarm update --volumes nowhere", "'pinned', 'any'"),
        ("service create --web address=a.com,nothing=1 busybox", "redirect-from"),
    ],
)
def test_suggestions_use_current_names(args: str, expected: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command_line(args.split()) != 0
    assert expected in capsys.readouterr().err


@pytest.mark.parametrize(
    ("args", "path", "field", "expected"),
    [
        ("swarm update --volumes pinned", "volumes", "Homes", True),
        ("swarm update --volumes any", "volumes", "Homes", False),
        ("notify add ops https://a.example.com --only credentials", "receivers", "Topics", ["accounts"]),
    ],
)
def test_renamed_values_send_the_released_request(
    daemon: FakeDaemon, args: str, path: str, field: str, expected: Any
) -> None:
    daemon.responses[f"POST /shoal/v1/cluster/{path}"] = json_response({})
    assert run_command_line(["-H", daemon.url, *args.split()]) == 0
    assert json.loads(daemon.requests[-1][1])[field] == expected


def test_fields_and_labels_are_sent_with_old_names() -> None:
    template = "--web address=a.com,{}=b.com -l shoal.web.{}=c.com --mount source=d,target=/d,volume-label=shoal.{}=1m"
    spec = spec_from_create(template.format("redirect-from", "redirect_from", "failover_after"))
    assert spec["Web"][0]["Also"] == ["b.com"]
    assert spec["Labels"] == {"shoal.web.also": "c.com"}
    assert spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["VolumeOptions"]["Labels"] == {"shoal.after": "1m"}


def test_two_spellings_of_a_label_are_rejected() -> None:
    with pytest.raises(click.UsageError, match="two names for one setting"):
        spec_from_create("-l shoal.web.redirect-from=b.com -l shoal.web.redirect_from=c.com")


@pytest.mark.parametrize(
    ("args", "expected"),
    [
        ("--label-add shoal.web.redirect_from=b.com", {"shoal.web.also": "b.com"}),
        ("--label-rm shoal.web.redirect_from", {}),
        ("--label-rm shoal.web.also", {}),
        ("--label-add team=a", {"shoal.web.also": "a.com", "team": "a"}),
    ],
)
def test_update_edits_the_stored_label_under_its_old_name(args: str, expected: dict[str, str]) -> None:
    stored = {"Labels": {"shoal.web.also": "a.com"}}
    assert apply_update_options(stored, parse_args(update, *args.split(), "web"))["Labels"] == expected
