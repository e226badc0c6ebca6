"""Checks that garbage, wrong types and malicious names get a 4xx response with a readable message."""

import json
import socket
import subprocess
from typing import Any

import pytest

from tests.harness.daemon import Daemon

pytestmark = pytest.mark.usefixtures("no_leftovers")


def send_request(
    shoald: Daemon, method: str, path: str, body: bytes | None = None, kind: str = "application/json"
) -> tuple[int, Any]:
    """Send a request and return the status and decoded body."""
    options = ["-X", method, "-w", "\n%{http_code}", "-H", f"Content-Type: {kind}"]
    if body is not None:
        options += ["--data-binary", "@-"]
    result = subprocess.run(
        ["curl", "-gsS", "--path-as-is", "--unix-socket", str(shoald.socket), *options, f"http://d{path}"],
        input=body or b"",
        capture_output=True,
        timeout=60,
        check=True,
    )
    text, _, status = result.stdout.decode().rpartition("\n")
    return int(status), json.loads(text) if text.strip() else None


@pytest.mark.parametrize(
    ("method", "path", "body", "status", "message"),
    [
        ("POST", "/containers/create", b"{", 400, "invalid JSON"),
        ("POST", "/containers/create", b"[]", 400, "Expected"),
        ("POST", "/containers/create", b"null", 400, "Expected"),
        ("POST", "/containers/create", b"\xff\xfe\x00", 400, "invalid JSON"),
        ("POST", "/containers/create", b'{"Image": 3}', 400, "Expected `str`"),
        ("POST", "/containers/create", b'{"Image": "busybox", "HostConfig": {"Memory": "1g"}}', 400, "Memory"),
        ("POST", "/containers/create?name=../../etc", b'{"Image": "busybox"}', 400, "name"),
        ("POST", "/containers/create?name=a%2Fb", b'{"Image": "busybox"}', 400, "name"),
        ("POST", "/containers/create", b'{"Image": "no-such-image"}', 404, "No such image"),
        ("POST", "/containers/create", b'{"Image": "UPPER"}', 400, "reference"),
        (
            "POST",
            "/containers/create",
            b'{"Image": "busybox", "HostConfig": {"Links": ["a:b"]}}',
            400,
            "container for a",
        ),
        (
            "POST",
            "/containers/create",
            b'{"Image": "busybox", "HostConfig": {"Annotations": {"": "x"}}}',
            400,
            "invalid Annotations: the empty string",
        ),
        ("POST", "/containers/nope/start?checkpoint=one", None, 400, "checkpoints are not supported"),
        ("GET", "/containers/nope/checkpoints", None, 400, "container checkpoints are not supported"),
        ("POST", "/images/create?fromImage=localhost:9/x&platform=foo", None, 400, "platform"),
        ("POST", "/images/create?fromSrc=-&platform=foo", None, 400, "platform"),
        ("POST", "/images/busybox/tag?repo=sha256&tag=abc", None, 400, "ambiguous tag"),
        ("GET", "/containers/json?filters={", None, 400, "filters"),
        ("GET", '/containers/json?filters={"colour":["red"]}', None, 400, "colour"),
        ("GET", "/containers/json?limit=many", None, 400, "limit"),
        ("GET", "/containers/nope/json", None, 404, "No such container: nope"),
        ("POST", "/containers/nope/start", None, 404, "No such container"),
        ("DELETE", "/containers/nope", None, 404, "No such container"),
        ("GET", "/images/nope/json", None, 404, "No such image"),
        ("GET", "/volumes/nope", None, 404, "no such volume"),
        ("POST", "/volumes/create", b'{"Name": "../x"}', 400, "name"),
        ("POST", "/volumes/create", b'{"Name": "x", "Driver": "nfs4"}', 404, "driver"),
        ("GET", "/networks/nope", None, 404, "network nope not found"),
        ("POST", "/networks/create", b'{"Name": "x", "Driver": "macvlan"}', 400, "macvlan"),
        (
            "POST",
            "/networks/create",
            b'{"Name": "x", "IPAM": {"Config": [{"Subnet": "10.0.0.0/99"}]}}',
            400,
            "10.0.0.0/99",
        ),
        ("GET", "/v1.12/containers/json", None, 400, "too old"),
        ("GET", "/v1.99/containers/json", None, 400, "too new"),
        ("GET", "/vx/containers/json", None, 404, "page not found"),
        ("GET", "/no/such/page", None, 404, "page not found"),
        ("PUT", "/containers/json", None, 405, "Method Not Allowed"),
        ("POST", "/services/create", b"{}", 400, "ContainerSpec"),
        ("GET", "/services/nope", None, 404, "service nope not found"),
        ("GET", "/tasks/nope", None, 404, "nope"),
        ("POST", "/secrets/create", b'{"Name": "a/b"}', 400, "name"),
        ("GET", "/secrets/nope", None, 404, "secret nope not found"),
        ("POST", "/auth", b'{"username": ""}', 400, "username"),
        ("POST", "/exec/nope/start", b"{}", 404, "No such exec instance"),
        ("POST", "/exec/nope/resize?w=5", None, 400, 'invalid resize height "": invalid syntax'),
        ("POST", "/exec/nope/resize?h=5&w=many", None, 400, 'invalid resize width "many": invalid syntax'),
        ("POST", "/containers/nope/exec", b"{wrong", 400, "invalid character 'w' looking for beginning of object key"),
        ("POST", "/images/create?fromImage=x&platform=foobar", None, 400, "unknown operating system or architecture"),
        ("POST", "/images/create?fromImage=x&platform=/", None, 400, "is an invalid OS component"),
        ("POST", "/images/create?fromSrc=-&platform=macos", b"\0" * 1024, 400, "operating system is not supported"),
        (
            "GET",
            '/images/busybox/json?platform={"os":"windows","architecture":"amd64"}',
            None,
            404,
            "image with reference busybox was found but its platform (linux/amd64) does not match",
        ),
    ],
)
def test_bad_request_returns_4xx_with_message(
    shoald: Daemon, method: str, path: str, body: bytes | None, status: int, message: str
) -> None:
    actual_status, response = send_request(shoald, method, path, body)
    assert actual_status == status, response
    assert message in response["message"]
    assert "Traceback" not in response["message"]


def test_unknown_fields_are_ignored_with_a_warning(shoald: Daemon) -> None:
    body = b'{"Image": "busybox", "VolumesFrom": [], "HostConfig": {"Memori": 1, "Memory": 9000000}}'
    status, container = send_request(shoald, "POST", "/containers/create", body)
    assert (status, container["Warnings"]) == (
        201,
        [
            "ignoring unknown field 'VolumesFrom' in the request body",
            "ignoring unknown field 'HostConfig.Memori' in the request body",
        ],
    )
    assert send_request(shoald, "GET", f"/containers/{container['Id']}/json")[1]["HostConfig"]["Memory"] == 9000000
    status, response = send_request(shoald, "POST", f"/containers/{container['Id']}/update", b'{"Memori": 1}')
    assert (status, len(response["Warnings"])) == (200, 1)
    assert send_request(shoald, "POST", f"/commit?container={container['Id']}&repo=made", b'{"repo": "made"}')[0] == 201
    status, response = send_request(
        shoald, "POST", f"/containers/{container['Id']}/exec", b'{"Cmd": ["true"], "hijack": true}'
    )
    assert status == 409, response  # the container is not running
    assert send_request(shoald, "DELETE", f"/containers/{container['Id']}")[0] == 204
    [line] = [line for line in shoald.tail(1000).splitlines() if "VolumesFrom" in line]
    assert "HostConfig.Memori" in line


def test_json_body_requires_json_content_type(shoald: Daemon) -> None:
    actual_status, response = send_request(
        shoald, "POST", "/containers/create", b'{"Image": "busybox"}', kind="text/plain"
    )
    assert (actual_status, response["message"]) == (
        400,
        "unsupported Content-Type header (text/plain): must be 'application/json'",
    )


def test_empty_prune_responses_match_docker(shoald: Daemon) -> None:
    for kind, empty in (("containers", None), ("volumes", []), ("networks", None)):
        assert send_request(shoald, "POST", f"/{kind}/prune")[1][f"{kind.title()}Deleted"] == empty
    assert send_request(shoald, "POST", '/build/prune?filters={"label":["x"]}')[1]["CachesDeleted"] is None
    assert send_request(shoald, "GET", "/networks/") == send_request(shoald, "GET", "/networks")


def test_oversized_body_is_rejected_but_long_url_is_accepted(shoald: Daemon) -> None:
    actual_status, response = send_request(
        shoald, "POST", "/containers/create", b'{"Image": "' + b"x" * (17 << 20) + b'"}'
    )
    assert actual_status == 413, response
    assert shoald.call_api("/tasks", filters={"name": ["x" * 100_000]}) == []


def test_garbage_on_the_socket_does_not_affect_other_clients(shoald: Daemon) -> None:
    for garbage in (b"\x00" * 4096, b"GET\r\n\r\n", b"POST /x HTTP/1.1\r\nContent-Length: -5\r\n\r\n", b"A" * 100_000):
        with socket.socket(socket.AF_UNIX) as client:
            client.connect(str(shoald.socket))
            client.settimeout(10)
            client.sendall(garbage)
            client.shutdown(socket.SHUT_WR)
            response = client.recv(4096)
            assert not response or b" 400 " in response.split(b"\r\n")[0]
    assert shoald.curl("/_ping") == "OK"


@pytest.mark.parametrize(
    "path", ["./stacks/shop", "%2e/stacks/shop", "x/../stacks/shop", "stacks%2Fshop", "%2573tacks/shop"]
)
def test_disguised_path_does_not_skip_the_nodes_checks_of_a_deploy(shoald: Daemon, path: str) -> None:
    shoald.docker("service", "ls")  # starts the manager
    status, body = send_request(shoald, "POST", f"/v1.44/shoal/v1/cluster/{path}", b"{")
    assert status == 404, body
