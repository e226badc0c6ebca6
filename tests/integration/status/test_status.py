"""Tests that `shoal up`, `status`, `doctor` and `rollback` tell the truth about a real service."""

import json
from pathlib import Path

from tests.harness.daemon import Daemon
from tests.harness.wait import until

COMPOSE_FILE = """
services:
  web:
    image: busybox:latest
    command: [sh, -c, "{command}"]
    ports: ["8097:{port}"]
    restart: always
    stop_signal: SIGKILL
    deploy: {{update_config: {{monitor: 1s, failure_action: rollback}}, rollback_config: {{monitor: 100ms}}}}
"""
SERVE = "exec httpd -f -p 80"


def test_status_and_failure_output_follow_the_deploys(shoald: Daemon, tmp_path: Path) -> None:
    file = tmp_path / "compose.yaml"
    project = ("-f", str(file), "-p", "shop")

    def up(command: str, port: int) -> tuple[int, str]:
        file.write_text(COMPOSE_FILE.format(command=command, port=port))
        result = shoald.shoal("up", "--wait", *project)
        return result.returncode, result.stdout + result.stderr

    def wait_for_status(code: int) -> str:
        until(lambda: shoald.shoal("status", *project).returncode == code, f"status exits with {code}", every=0.3)
        return shoald.shoal("status", *project).stdout

    try:
        assert up(SERVE, 81)[0] == 0
        assert "does not listen on port 81, only on port 80" in wait_for_status(1)
        assert "WARNING: service shop_web does not listen on port 81" in up(SERVE, 81)[1]
        assert "does not listen on port 81" in shoald.shoal("doctor").stdout

        assert up(SERVE, 80)[0] == 0
        assert "http://localhost:8097" in wait_for_status(0)

        code, output = up("echo first; echo second; echo third; echo ImportError; exit 3", 80)
        assert code == 1
        assert "  Last log lines:\n    first\n" in output
        assert "Serving now: the previous version (1/1 tasks)" in output
        assert "of stack shop failed" in wait_for_status(2)

        assert shoald.shoal("rollback", *project).returncode == 0
        wait_for_status(0)
        assert json.loads(shoald.shoal("status", "--json", *project).stdout)["Services"][0]["Ready"] == 1
    finally:
        shoald.shoal("down", *project)
