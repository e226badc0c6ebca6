"""Tests that the old spellings of renamed flags and values still work and are not advertised."""

import json
import re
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
def test_old_flag_is_equivalent_and_hidden(
    path: str, old: str, current: str, rest: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert parse_params(path, old + rest) == parse_params(path, current + rest)
    assert run_command_line([*path.split(), "--help"]) == 0
    output = capsys.readouterr()
    assert {old, current} & {*re.findall(r"--[\w-]+", output.out)} == {current}
    assert not output.err


def test_old_command_is_equivalent_and_hidden() -> None:
    old, current = (ROOT["registry"].target[name] for name in ("accounts", "credentials"))
    assert old.target == current.target
    assert (bool(old.section), bool(current.section)) == (False, True)


def test_both_spellings_of_a_flag_are_rejected() -> None:
    with pytest.raises(click.UsageError, match=r"--patience and --replace-after .* keep only --replace-after"):
        parse_params("registry update", "--patience 1m --replace-after=2m")


def test_values_and_container_arguments_are_not_renamed() -> None:
    params = parse_params("service create", "--one-by-one --hostname --update-then busybox --one-by-one")
    assert (params["hostname"], params["words"]) == ("--update-then", ("--one-by-one",))


@pytest.mark.parametrize(
    ("args", "expected"),
    [
        ("cluster backup --unseald file", "--unencrypted"),
        ("registry acounts", "credentials"),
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
        ("swarm update --volumes home", "volumes", "Homes", True),
        ("swarm update --volumes pinned", "volumes", "Homes", True),
        ("swarm update --volumes any", "volumes", "Homes", False),
        ("notify add ops https://a.example.com --only accounts", "receivers", "Topics", ["accounts"]),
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
    assert spec == spec_from_create(template.format("also", "also", "after"))
    assert spec["Labels"] == {"shoal.web.also": "c.com"}
    assert spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["VolumeOptions"]["Labels"] == {"shoal.after": "1m"}


@pytest.mark.parametrize(
    "args",
    [
        "--web address=a.com,also=b.com,redirect-from=c.com",
        "-l shoal.web.also=b.com -l shoal.web.redirect_from=c.com",
        "--mount source=d,target=/d,volume-label=shoal.after=1m,volume-label=shoal.failover_after=1m",
    ],
)
def test_both_spellings_of_a_field_or_label_are_rejected(args: str) -> None:
    with pytest.raises(click.UsageError, match="two names for one setting"):
        spec_from_create(args)


@pytest.mark.parametrize(
    ("args", "expected"),
    [
        ("--label-add shoal.web.redirect_from=b.com", {"shoal.web.also": "b.com"}),
        ("--label-rm shoal.web.redirect_from", {}),
    ],
)
def test_update_edits_the_stored_label_by_its_current_name(args: str, expected: dict[str, str]) -> None:
    stored = {"Labels": {"shoal.web.also": "a.com"}}
    assert apply_update_options(stored, parse_args(update, *args.split(), "web"))["Labels"] == expected
