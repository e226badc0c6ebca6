"""Tests how commands resolve the names that users copy from a compose file or from other output."""

from pathlib import Path

import pytest

from cli.api.client import DaemonClient
from cli.endpoint import parse_daemon_address
from cli.main import run_command_line
from cli.names.volumes import resolve_volume_name
from tests.unit.cli.fake import error_response, fake_daemon, json_response


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "compose.yaml").write_text("{name: shop, services: {web: {image: nginx}}}")
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("path.data..db", "shop_path.data..db"),
        ("./data/db/", "shop_path.data..db"),
        ("taken", "taken"),
        ("backed-up", "backed-up"),
        ("unknown", "unknown"),
    ],
)
def test_short_volume_name_applies_unless_the_exact_name_is_known(tmp_path: Path, name: str, expected: str) -> None:
    volumes = [{"Name": known} for known in ("shop_path.data..db", "taken", "shop_taken", "shop_backed-up")]
    with fake_daemon(tmp_path, {"GET /shoal/v1/cluster/volumes": json_response(volumes)}) as fake:
        client = DaemonClient(parse_daemon_address(fake.url))
        assert resolve_volume_name(client, name, lambda volume: volume == "backed-up") == expected


def test_run_of_a_service_name_suggests_compose_run(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with fake_daemon(tmp_path, {"POST /containers/create": error_response(404, "No such image: web")}) as fake:
        assert run_command_line(["-H", fake.url, "run", "web"]) == 125
    assert "`shoal compose run web`" in capsys.readouterr().err


def test_renew_accepts_the_address_that_web_ls_prints(tmp_path: Path) -> None:
    with fake_daemon(tmp_path, {"POST /shoal/v1/cluster/web/renew": json_response({})}) as fake:
        assert run_command_line(["-H", fake.url, "web", "renew", "https://bücher.example:8443/api"]) == 0
        assert fake.requests == [("POST /shoal/v1/cluster/web/renew?name=xn--bcher-kva.example", b"")]
