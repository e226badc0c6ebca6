"""Tests `shoal who-uses` against canned responses."""

import json
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs

import pytest

from cli.main import run_command_line
from tests.unit.cli.fake import fake_daemon, json_response

SERVICES = json_response([{"Spec": {"Name": "web"}}])
CONTAINERS = json_response([{"Id": "1", "Names": ["/dump"]}])
REMOTE_CONTAINERS = json_response({"Containers": [{"Id": "2", "Names": ["/copy"], "Node": "b"}], "Warnings": []})


@pytest.fixture(autouse=True)
def no_config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))


def run_who_uses(folder: Path, *args: str, nodes: int = 1, **answers: bytes) -> tuple[int, list[dict[str, Any]]]:
    """Run the command and return its exit code and the filters of its list requests."""
    routes = {"GET /" + path.replace("__", "/"): response for path, response in answers.items()}
    (folder / "fake.sock").unlink(missing_ok=True)
    info = json_response({"Name": "a", "Swarm": {"Nodes": nodes}})
    with fake_daemon(folder, {"GET /info": info, **routes}) as daemon:
        code = run_command_line(["-H", daemon.url, "who-uses", *args])
    queries = (parse_qs(line.partition("?")[2]) for line in daemon.lines)
    return code, [json.loads(query["filters"][0]) for query in queries if "filters" in query]


def test_port_argument_is_looked_up_only_as_a_port(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    remote = {"shoal__v1__containers": REMOTE_CONTAINERS}
    code, filters = run_who_uses(
        tmp_path, "8080/tcp", nodes=2, services=SERVICES, containers__json=CONTAINERS, **remote
    )
    assert code == 0
    assert filters == [{"publish": ["8080/tcp"]}, *[{"publish": ["8080/tcp"], "is-task": ["false"]}] * 2]
    out, err = capsys.readouterr()
    assert [line.split() for line in out.splitlines()[1:]] == [
        ["port", "8080/tcp", "container", "copy", "b"],
        ["port", "8080/tcp", "container", "dump", "a"],
        ["port", "8080/tcp", "service", "web"],
    ]
    assert "--managers-reach all" in err


def test_unused_secret_succeeds_but_unknown_name_fails(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    responses = {"services": json_response([]), "secrets__key": json_response({"ID": "1"})}
    assert run_who_uses(tmp_path, "key", nodes=3, **responses)[0] == 0
    assert capsys.readouterr() == ("Nothing uses secret key.\n", "")
    assert run_who_uses(tmp_path, "kye", **responses)[0] == 1
    assert capsys.readouterr() == ("", "Error response from daemon: no such resource: kye\n")
    assert run_who_uses(tmp_path, "-q", "--type", "secret", "key", services=SERVICES)[0] == 0
    assert capsys.readouterr().out == "web\n"


def test_anonymous_volume_is_used_by_the_service_of_its_task(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    task = {"Id": "1", "Names": ["/cache.1.x"], "Labels": {"com.docker.swarm.service.name": "shop_cache"}}
    responses = {"services": json_response([]), "containers__json": json_response([task])}
    code, filters = run_who_uses(tmp_path, "-q", "3f9a" * 16, **responses)
    assert (code, "shop_cache" in capsys.readouterr().out.split()) == (0, True)
    assert {"ancestor": ["3f9a" * 16]} not in filters, "managers reject an ID as an image name"
