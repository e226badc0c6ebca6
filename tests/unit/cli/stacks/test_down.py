"""Tests what `shoal down` waits for."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from cli.main import run_command_line
from cli.stack.down.teardown import CONTAINER_REMOVAL_TIMEOUT, remove_stack
from common.compose.names import SERVICE_ID_LABEL
from tests.unit.cli.fake import fake_daemon, json_response

SERVICE = {"ID": "old", "Spec": {"Name": "shop_web"}}
STEPS = [{"Kind": "service", "Name": "shop_web", "Action": "remove"}]


def test_down_waits_only_for_tasks_of_removed_services(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    responses = {
        "GET /services": json_response([SERVICE]),
        "POST /shoal/v1/cluster/stacks/shop/down": json_response({"Steps": STEPS}),
        "GET /tasks": json_response([{"Name": "shop_web.1", "ServiceID": "new"}]),
    }
    with fake_daemon(tmp_path, responses) as fake:
        monkeypatch.setenv("SHOAL_HOST", fake.url)
        assert run_command_line(["down", "-p", "shop"]) == 0
    assert "service shop_web  removed" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("service_id", "deleted_at", "duration"),
    [("old", 5, 5), ("old", 3600, CONTAINER_REMOVAL_TIMEOUT), ("new", 3600, 0)],
)
def test_down_waits_for_the_node_to_delete_its_containers(service_id: str, deleted_at: int, duration: float) -> None:
    sleeps = []

    def get(path: str, **_: object) -> list:
        if path == "/containers/json" and sum(sleeps) < deleted_at:
            return [{"Labels": {SERVICE_ID_LABEL: service_id}}]
        return [SERVICE] if path == "/services" else []

    clock = SimpleNamespace(sleep=sleeps.append, monotonic=lambda: sum(sleeps))
    remove_stack(SimpleNamespace(clock=clock, get=get, post=lambda *_: {"Steps": STEPS}), "shop")
    assert duration <= sum(sleeps) < duration + 1
