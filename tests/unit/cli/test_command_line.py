"""Tests Docker's option spellings, the help, and that commands are loaded on demand."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from cli.catalog import ROOT, load_command
from cli.main import run_command_line
from tests.unit.cli.parsing import parse_args


def params(line: str) -> dict[str, object]:
    name, *args = line.split()
    parsed = parse_args(load_command(ROOT[name]), *args).params
    ports = [
        port.__getstate__() for mappings in parsed.get("publish", ()) for port in mappings
    ]  # they compare by identity
    return parsed | {"publish": ports}


@pytest.mark.parametrize(
    ("line", "plain"),
    [
        ("run -p=80:80 -e=A=b -m=64m -u=1000 -v=/a:/b img", "run -p 80:80 -e A=b -m 64m -u 1000 -v /a:/b img"),
        ("run -dp=80:80 -eA=b img", "run -d -p 80:80 -e A=b img"),
        ("run -d=1 -i=T img", "run -di img"),
        ("run -h web img", "run --hostname web img"),
        ("inspect -f={{.Os}} img", "inspect --format {{.Os}} img"),
        ("ps -aq=false", "ps -a"),
        ("ps -a --all=false", "ps"),
        ("ps --all=false -a", "ps -a"),
        ("ps --json=true", "ps --format json"),
        ("ps --json=false", "ps"),
        ("ps --format x --json", "ps --format json"),
        ("ps --json --format x", "ps --format x"),
        ("up web --quiet-pull=false --detach=true", "up -d web"),
    ],
)
def test_spellings_are_equivalent(line: str, plain: str) -> None:
    assert params(line) == params(plain)


@pytest.mark.parametrize(
    ("line", "name", "value"),
    [
        ("run --name --detach=false img", "name", "--detach=false"),
        ("run -iu -d=false img", "user", "-d=false"),
        ("run -u =x img", "user", "=x"),
        ("run img -p=1 --detach=false -h", "words", ("-p=1", "--detach=false", "-h")),
        ("rm -- -f=false", "names", ("-f=false",)),
    ],
)
def test_values_and_arguments_are_not_rewritten(line: str, name: str, value: object) -> None:
    assert params(line)[name] == value


def test_flag_that_defaults_to_true_can_be_disabled() -> None:
    assert params("run img")["sig_proxy"] is True
    assert params("run --sig-proxy=false img")["sig_proxy"] is False


def test_groups_accept_the_same_spellings() -> None:
    assert run_command_line(["--tls=false", "compose", "--no-ansi=false", "-p=shop", "version", "--short"]) == 0


@pytest.mark.parametrize("path", ["", "up", "compose", "volume target add"])
def test_all_ways_to_get_help_agree(path: str, capsys: pytest.CaptureFixture[str]) -> None:
    texts = set()
    for line in (f"{path} --help", f"{path} -h", f"help {path}"):
        assert run_command_line(line.split()) == 0
        texts.add(capsys.readouterr().out)
    (text,) = texts
    assert text.startswith(f"Usage: shoal {path}")


def test_first_help_is_short_and_full_help_is_complete(capsys: pytest.CaptureFixture[str]) -> None:
    def listed_commands(*args: str) -> list[str]:
        assert run_command_line([*args]) == 0
        return re.findall(r"^  ([a-z][a-z-]+)  ", capsys.readouterr().out, re.MULTILINE)

    first = listed_commands()
    assert first[0] == "up"
    assert len(first) <= 17
    assert sorted(listed_commands("help", "--all")) == sorted(ROOT)


@pytest.mark.parametrize("path", ["pss", "up web"])
def test_help_rejects_unknown_commands(path: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command_line(["help", *path.split()]) == 1
    assert f"unknown command: shoal {path}" in capsys.readouterr().err


@pytest.mark.parametrize("line", ["ps", "network ls", "run --rm -v /a:/b -p 80:80 busybox true", "exec web true"])
def test_common_commands_avoid_heavy_libraries(line: str, tmp_path: Path) -> None:
    program = "import sys, cli.main; cli.main.run_command_line(sys.argv[1:]); print(*sys.modules)"
    command = [sys.executable, "-c", program, "-H", f"unix://{tmp_path}/missing.sock", *line.split()]
    loaded = subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()
    assert "cli.api.client" in loaded
    assert {"asyncio", "msgspec", "yaml", "aiohttp", "common.responses"}.intersection(loaded) == set()


@pytest.mark.parametrize(
    ("lines", "unused"),
    [
        ("compose version, stack logs, stack history, stack strict, service pins", {"yaml", "msgspec"}),
        ("volume backup, volume target ls, preview ls, node update, context ls", {"msgspec", "tarfile"}),
        ("compose ps, compose exec, compose pause, env ls, rollback", {"cli.stack.pipeline", "tarfile"}),
    ],
)
def test_commands_do_not_import_the_code_of_others(lines: str, unused: set[str]) -> None:
    program = (
        "import sys, cli.main; codes = [cli.main.run_command_line([*line.split(), '--help']) for line in sys.argv[1:]]; "
        "print(*sys.modules); sys.exit(any(codes))"
    )
    command = [sys.executable, "-c", program, *lines.split(", ")]
    output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    loaded = output.splitlines()[-1].split()
    assert "cli.api.client" in loaded
    assert unused.intersection(loaded) == set()


@pytest.mark.parametrize("line", ["ps", "exec web true"])
def test_local_commands_do_not_import_ssl_and_leave_https_available(line: str, tmp_path: Path) -> None:
    program = """
import os, sys, shoal.__main__

def report(code):
    has_ssl = "ssl" in sys.modules
    from http import client
    print(has_ssl, hasattr(client, "HTTPSConnection"))

os._exit = report
shoal.__main__.main()
"""
    command = [sys.executable, "-c", program, "-H", f"unix://{tmp_path}/missing.sock", *line.split()]
    result = subprocess.run(command, capture_output=True, text=True, check=True)
    assert "Cannot connect to the Shoal daemon" in result.stderr
    assert result.stdout == "False True\n"


@pytest.mark.parametrize(("days", "hours"), [("30d", "720h"), ("1d12h", "36h"), ("0.5d", "12h")])
def test_durations_accept_days(days: str, hours: str) -> None:
    assert params(f"run --health-interval {days} app") == params(f"run --health-interval {hours} app")
