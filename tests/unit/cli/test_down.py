"""Tests `shoal down` while another client redeploys the stack."""

from pathlib import Path

import pytest

from cli.main import run_command_line
from tests.unit.cli.fake import fake_daemon, json_response

SERVICE = {"ID": "old", "Spec": {"Name": "shop_web"}}
STEPS = [{"Kind": "service", "Name": "shop_web", "Action": "remove"}]


def test_down_waits_only_for_tasks_of_removed_services(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    responses = {
        "GET /services": json_response([SERVICE]),
        "DELETE /shoal/v1/cluster/stacks/shop": json_response({"Steps": STEPS}),
        "GET /tasks": json_response([{"Name": "shop_web.1", "ServiceID": "new"}]),
    }
    with fake_daemon(tmp_path, responses) as fake:
        monkeypatch.setenv("SHOAL_HOST", fake.url)
        assert run_command_line(["down", "-p", "shop"]) == 0
    assert "service shop_web  removed" in capsys.readouterr().err
