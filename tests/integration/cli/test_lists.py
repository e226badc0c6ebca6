"""Tests the tables and the JSON of list commands in the directory of a deployed project."""

import json
import sys
from datetime import datetime
from pathlib import Path

import pytest

from cli.main import run_command_line
from tests.harness.daemon import Daemon

COMPOSE_FILE = """
name: shop
services:
  web:
    image: busybox:latest
    command: httpd -f -p 80
    ports: ["8098:80"]
    volumes: ["data:/data"]
    stop_signal: SIGKILL
volumes:
  data: {}
"""
ESSENTIAL_TEXT = {
    "ps": "shop_web.1",
    "compose ps": "web",
    "images": "busybox",
    "node ls": "Leader",
    "node stats": "DISK %",
    "service ls": "*:8098->80/tcp",
    "service ps web": "shop_web.1",
    "stack history": "ago",
    "stack ls": "1 running",
    "stack ps": "shop_web.1",
    "stack services": "*:8098->80/tcp",
    "stats --no-stream": "shop_web.1",
    "system df": "RECLAIMABLE",
    "volume ls --cluster": "shop_data",
}


def test_lists_fit_80_columns_and_have_raw_values(
    shoald: Daemon, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def shoal(line: str) -> str:
        assert run_command_line(["-H", shoald.url, *line.split()]) == 0
        return capsys.readouterr().out

    (tmp_path / "compose.yaml").write_text(COMPOSE_FILE)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("NO_COLOR", "1")
    monkeypatch.setenv("SHOAL_SERVICE_MONITOR", "0")
    try:
        shoal("up --wait")
        rows = {line: json.loads(shoal(f"{line} --json").splitlines()[0]) for line in ESSENTIAL_TEXT}
        monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
        tables = {line: shoal(line) for line in ESSENTIAL_TEXT}
    finally:
        shoal("down -v")

    for line, table in tables.items():
        assert max(map(len, table.splitlines())) <= 80, table
        assert ESSENTIAL_TEXT[line] in table
    assert rows["stack history"]["At"].endswith("ago")
    assert datetime.fromisoformat(rows["stack history"]["Raw"]["At"]).tzinfo
    assert datetime.fromisoformat(rows["compose ps"]["Raw"]["CreatedAt"]).tzinfo
    assert rows["stack services"]["Raw"]["RunningTasks"] == 1
    assert rows["images"]["Raw"]["Size"] > 0
