"""Tests formatting and parsing of tables, units, ports, resource usage and progress output."""

import io
import json
import os
import re

import pytest

from cli.commands.system.events import format_audit_record
from cli.show.listing import print_list
from cli.show.ports import format_container_ports
from cli.show.progress import format_progress_bar, print_progress_messages
from cli.show.status_area import StatusLines, TerminalStatusArea
from cli.show.table import render_table
from cli.show.units import ellipsize, format_age, humanize_duration, short_id
from cli.show.usage import usage_from_stats
from cli.show.wrapped_table import wrap_cells
from common.api.timestamps import parse_datetime, parse_timestamp_ns
from common.errors import InvalidArgument
from common.notation.times import parse_time_flag, timestamp_seconds
from common.notation.units import duration_text, parse_bytes, parse_cpus, parse_duration
from common.text.sizes import format_binary_size, format_size


@pytest.mark.parametrize(
    ("text", "value"),
    [("0", 0), ("1", 1), ("1b", 1), ("2k", 2048), ("2KB", 2048), ("1.5MiB", 1572864), ("1 g", 1 << 30), ("-1", -1)],
)
def test_sizes_are_parsed(text: str, value: int) -> None:
    assert parse_bytes(text) == value


@pytest.mark.parametrize(
    ("text", "value"),
    [("0", 0), ("1s", 10**9), ("1m30s", 90 * 10**9), ("1.5h", 5400 * 10**9), ("10ms", 10**7), ("3us", 3000)],
)
def test_durations_are_parsed(text: str, value: int) -> None:
    assert parse_duration(text) == value


@pytest.mark.parametrize("text", ["", "1", "s", "1x", "1s2", "-1s", "1 s", "300y", "3000000h", "0" * 200_000])
def test_invalid_durations_are_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="invalid duration"):
        parse_duration(text)


@pytest.mark.parametrize("text", ["", "x", "-5", "nan", "inf"])
def test_invalid_cpu_counts_are_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="invalid number of CPUs"):
        parse_cpus(text)


def test_absolute_and_relative_timestamps_are_parsed() -> None:
    assert parse_time_flag("1700000000") == "1700000000"
    assert parse_time_flag("1h", now=10000.0) == "6400.000000000"
    assert float(parse_time_flag("2026-01-02T03:04:05Z")) == 1767323045.0
    assert timestamp_seconds("2026-01-02T03:04:05.123456789Z") == pytest.approx(1767323045.123456789)
    assert timestamp_seconds("0001-01-01T00:00:00Z") == 0.0
    with pytest.raises(ValueError, match="invalid time"):
        parse_time_flag("yesterday")
    assert parse_timestamp_ns("1700000000.5") == parse_timestamp_ns("2023-11-14T22:13:20.5Z") == 1700000000_500000000
    assert (parse_timestamp_ns("2000000h"), parse_datetime("9" * 18).year) == (0, 9999)
    with pytest.raises(InvalidArgument, match="invalid time '000"):
        parse_timestamp_ns("0" * 200_000)


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (0.5, "Less than a second"),
        (1, "1 second"),
        (59, "59 seconds"),
        (60, "About a minute"),
        (121, "2 minutes"),
        (3600, "About an hour"),
        (47 * 3600, "47 hours"),
        (3 * 86400, "3 days"),
        (15 * 86400, "2 weeks"),
        (70 * 86400, "2 months"),
        (800 * 86400, "2 years"),
    ],
)
def test_durations_are_humanized(value: float, text: str) -> None:
    assert humanize_duration(value) == text


def test_sizes_durations_and_ids_are_formatted() -> None:
    assert [format_size(0), format_size(999), format_size(1234567), format_size(1234567, 3)] == [
        "0B",
        "999B",
        "1.235MB",
        "1.23MB",
    ]
    assert [format_binary_size(1 << 30), format_binary_size(1536)] == ["1GiB", "1.5KiB"]
    assert [duration_text(n) for n in (0, 10**6, 10**9, 90 * 10**9, 3600 * 10**9)] == [
        "0s",
        "1ms",
        "1s",
        "1m30s",
        "1h0m0s",
    ]
    assert format_age(0) == "N/A"
    assert format_age(100, now=160.5) == "About a minute ago"
    assert short_id("sha256:0123456789abcdef") == "0123456789ab"
    assert ellipsize("abcdef", 4) == "abc…"


def test_consecutive_ports_are_collapsed_into_ranges() -> None:
    ports = [
        {"PrivatePort": p, "PublicPort": p + 1000, "IP": ip, "Type": "tcp"}
        for p in (80, 81)
        for ip in ("0.0.0.0", "::")
    ]
    ports += [{"PrivatePort": 90, "Type": "udp"}, {"PrivatePort": 92, "Type": "udp"}]
    assert format_container_ports(ports) == "0.0.0.0:1080-1081->80-81/tcp, [::]:1080-1081->80-81/tcp, 90/udp, 92/udp"


def test_tables_fit_the_terminal() -> None:
    rows = [["ID", "COMMAND"], ["1", "x" * 60]]
    assert render_table(rows) == ["ID   COMMAND", f"1    {'x' * 60}"]
    assert render_table(rows, width=30) == ["ID   COMMAND", f"1    {'x' * 24}…"]
    assert render_table(rows, width=3)[1] == f"1    {'x' * 9}…"
    assert "\033[" not in "".join(render_table([["STATUS"], ["Up 2 hours"]]))
    assert render_table([["STATUS"], ["Up 2 hours"]], use_color=True) == ["STATUS", "\033[32mUp 2 hours\033[0m"]


COLUMNS = {"ID": ("THE ID", lambda o: o["Id"][:2]), "Name": ("NAME", lambda o: o["Name"])}
OBJECTS = [{"Id": "abc", "Name": "one", "Labels": {"com.x.tier": "a"}}, {"Id": "def", "Name": "two"}]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, "THE ID   NAME\nab       one\nde       two\n"),
        ({"quiet": "ID"}, "ab\nde\n"),
        ({"form": "{{.Name}}={{.ID}}"}, "one=ab\ntwo=de\n"),
        ({"form": "table {{.Name}}\\t{{.ID}}"}, "NAME   THE ID\none    ab\ntwo    de\n"),
        ({"form": 'table {{.Label "com.x.tier"}}'}, "tier\na\n\n"),
        ({"form": "{{json .}}"}, '{"ID":"ab","Name":"one"}\n{"ID":"de","Name":"two"}\n'),
    ],
)
def test_list_output_as_table_ids_or_template(
    options: dict[str, str], expected: str, capsys: pytest.CaptureFixture[str]
) -> None:
    print_list(OBJECTS, COLUMNS, ["ID", "Name"], **options)
    assert capsys.readouterr().out == expected


def test_lists_as_json(capsys: pytest.CaptureFixture[str]) -> None:
    print_list(OBJECTS, COLUMNS, ["ID"], form="json")
    assert [json.loads(line) for line in capsys.readouterr().out.splitlines()][1] == {"ID": "de", "Name": "two"}


def test_container_usage_is_computed_from_stats() -> None:
    usage = usage_from_stats(
        {
            "id": "x",
            "name": "/web",
            "cpu_stats": {"cpu_usage": {"total_usage": 300}, "system_cpu_usage": 2000, "online_cpus": 2},
            "precpu_stats": {"cpu_usage": {"total_usage": 100}, "system_cpu_usage": 1000},
            "memory_stats": {"usage": 100, "limit": 400, "stats": {"inactive_file": 20}},
            "networks": {"eth0": {"rx_bytes": 1, "tx_bytes": 2}, "eth1": {"rx_bytes": 3, "tx_bytes": 4}},
            "blkio_stats": {"io_service_bytes_recursive": [{"op": "Read", "value": 5}, {"op": "write", "value": 6}]},
            "pids_stats": {"current": 7},
        }
    )
    assert (usage.name, usage.cpu, usage.memory, usage.memory_share) == ("web", 40.0, 80, 20.0)
    assert (usage.received, usage.sent, usage.read, usage.written, usage.pids) == (4, 6, 5, 6, 7)
    assert usage_from_stats({}).cpu == 0.0


def test_progress_bar_shows_byte_counts() -> None:
    assert format_progress_bar(0, 0) == "0B"
    assert format_progress_bar(50, 100) == f"[{'=' * 15}>{' ' * 14}]  50B/100B"
    assert format_progress_bar(200, 100).startswith(f"[{'=' * 30}]")


MESSAGES = [
    {"stream": "Loaded x\n"},
    {"status": "Waiting", "id": "ab", "progressDetail": {}},
    {"status": "Loading", "id": "ab", "progressDetail": {"current": 1}},
    {"status": "Verifying Checksum", "id": "ab", "progressDetail": {}},
    {"status": "done"},
]


class FakeTerminal(io.StringIO):
    """Captures output while pretending to be a TTY."""

    def isatty(self) -> bool:
        return True

    def fileno(self) -> int:
        return 2

    def take_output(self) -> str:
        """Return and clear the captured output. "↑2 " marks moving the cursor up two lines and erasing them."""
        output = re.sub(r"\033\[(\d)A\r\033\[J", r"↑\1 ", re.sub(r"\033\[\?7[lh]", "", self.getvalue()))
        self.seek(0)
        self.truncate()
        return output


def test_progress_messages_are_redrawn_only_on_a_terminal(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    print_progress_messages(MESSAGES)
    assert capsys.readouterr().out == "Loaded x\nab: Waiting\ndone\n"
    monkeypatch.setattr("sys.stdout", screen := FakeTerminal())
    print_progress_messages(MESSAGES)
    last = "ab: Verifying Checksum\n"
    assert screen.take_output() == f"Loaded x\nab: Waiting\n↑1 ab: Loading 1B\n↑1 {last}↑1 {last}done\n"


def test_live_area_is_redrawn_after_terminal_resize(monkeypatch: pytest.MonkeyPatch) -> None:
    size = [10, 4]
    monkeypatch.setattr("os.get_terminal_size", lambda _: os.terminal_size(size))
    screen, red = FakeTerminal(), "\033[31m0123456789\033[0m"
    with TerminalStatusArea(screen) as area:
        area.update(["too high", "漢字漢字漢字", red, "\033[2J\t\n"])
        assert screen.take_output() == f"漢字漢字…\n{red}\n\\x1b[2J  …\n"
        size[:] = 5, 9
        area.update([red])
        assert screen.take_output() == "↑6 \033[31m0123…\033[0m\n", "each line must have wrapped into two"
        area.print_above("said")
        assert screen.take_output() == "↑1 said\n\033[31m0123…\033[0m\n"
    assert screen.take_output() == f"↑1 {red}\n"


@pytest.mark.parametrize(
    ("variable", "expected"),
    [
        ("NO_COLOR", "a    1\n↑1 a    1\nbcd  1\n↑2 a    2\nbcd  1\n↑2 a    1\nbcd  1\n"),
        ("TERM", "a    1\nbcd  1\n"),
    ],
)
def test_status_lines_respect_no_color_and_dumb_terminal(
    variable: str, expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A dumb terminal gets the same output as a pipe."""
    monkeypatch.setenv(variable, "dumb")
    monkeypatch.setattr("sys.stderr", screen := FakeTerminal())
    lines = StatusLines(["a", "bcd"])
    for name, text in [("a", "1"), ("bcd", "1"), ("a", "2"), ("a", "1")]:
        lines.set_status(name, text, "red", transient=text == "2")
    assert screen.take_output() == expected


def test_change_record_is_one_line_with_user_and_objects() -> None:
    service_change = {
        "Kind": "service",
        "ID": "s1",
        "Name": "web",
        "Action": "update",
        "Fields": ["Mode.Replicated.Replicas"],
    }
    change = {"Time": "2026-01-02T03:04:05.678901Z", "User": "anna", "Address": "10.0.0.7", "Node": "m1"}
    change |= {
        "Objects": [service_change, {"Kind": "node", "ID": "n1", "Name": "", "Action": "remove", "Fields": []}],
        "More": 2,
    }
    text = format_audit_record(change)
    assert text.partition(" ")[2] == (
        "anna@10.0.0.7 update service web (Mode.Replicated.Replicas), remove node n1, and 2 more"
    )
    assert format_audit_record(change | {"User": "", "Address": "", "More": 0}).split()[1] == "-@m1"


def test_wrapped_table_breaks_between_words() -> None:
    rows = [("HOST", "ACTION"), ("root@db-1.example.com", "install and join as a manager")]

    assert render_table(wrap_cells(rows, 40)) == [
        "HOST                    ACTION",
        "root@db-1.example.com   install and join",
        "                        as a manager",
    ]


def test_wrapped_table_keeps_all_of_a_word_that_is_wider_than_the_terminal() -> None:
    lines = render_table(wrap_cells([("HOST", "ROLE"), ("x" * 100, "manager")], 80))

    assert max(map(len, lines)) == 80
    assert "".join(lines).count("x") == 100
