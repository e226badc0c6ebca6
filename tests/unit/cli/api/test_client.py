"""Tests the CLI's HTTP client against canned responses."""

from pathlib import Path

import pytest

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError, ConnectError
from cli.api.urls import image_api_path, object_path, with_query
from cli.endpoint import ConnectionOptions, parse_daemon_address, resolve_daemon_endpoint
from tests.unit.cli.fake import chunked_response, error_response, fake_daemon, json_response


def client(url: str, version: str = "") -> DaemonClient:
    return DaemonClient(parse_daemon_address(url), version)


def test_json_request_and_response(tmp_path: Path) -> None:
    with fake_daemon(tmp_path, {"POST /v1.44/x": json_response({"Id": "1"}, "201 Created")}) as fake:
        assert client(fake.url, "1.44").post("/x", {"a": 1}, flag=True, none=None, many=["a", "b"]) == {"Id": "1"}
        assert fake.requests == [("POST /v1.44/x?flag=1&many=a&many=b", b'{"a":1}')]


def answer_as(server: str) -> dict[str, bytes]:
    response = json_response({}, headers=f"Server: {server}\r\n")
    return dict.fromkeys(("GET /_ping", "GET /info", "GET /shoal/v1/x", "POST /shoal/v1/x"), response)


def test_shoal_endpoints_of_an_unsupported_release_are_refused_before_any_change(tmp_path: Path) -> None:
    with fake_daemon(tmp_path, answer_as("Shoal/0.7.0 (linux)")) as fake:
        with pytest.raises(CliError, match=r"upgrade it to 0\.8\.0 first"):
            client(fake.url).post("/shoal/v1/x")
        assert fake.lines == []

        with pytest.raises(CliError, match=r"upgrade it to 0\.8\.0 first"):
            client(fake.url).get("/shoal/v1/x")
        assert client(fake.url).get("/info") == {}


@pytest.mark.parametrize("server", ["Shoal/0.8.0 (linux)", "Shoal/0.10.0.dev0 (linux)", "nginx/0.7.0"])
def test_other_servers_are_accepted(tmp_path: Path, server: str) -> None:
    with fake_daemon(tmp_path, answer_as(server)) as fake:
        assert client(fake.url).post("/shoal/v1/x") == client(fake.url).get("/shoal/v1/x") == {}


def test_empty_response_returns_none(tmp_path: Path) -> None:
    with fake_daemon(tmp_path, {"DELETE /x": b"HTTP/1.1 204 No Content\r\n\r\n"}) as fake:
        assert client(fake.url).delete("/x") is None


def test_api_error_includes_status_and_daemon_message(tmp_path: Path) -> None:
    with fake_daemon(tmp_path, {"GET /x": error_response(409, "it is taken")}) as fake:
        with pytest.raises(ApiError) as caught:
            client(fake.url).get("/x")
        assert (caught.value.status, caught.value.message) == (409, "Error response from daemon: it is taken")


def test_json_stream_is_decoded_across_chunk_boundaries(tmp_path: Path) -> None:
    pieces = (b'{"a": 1}\n{"b"', b': "\xc3', b'\xa4"} ', b'{"c": 3}')
    with (
        fake_daemon(tmp_path, {"GET /x": chunked_response(*pieces)}) as fake,
        client(fake.url).stream("GET", "/x") as response,
    ):
        assert list(response.iter_json()) == [{"a": 1}, {"b": "ä"}, {"c": 3}]


@pytest.mark.parametrize("chunks", [[], [b"one", b"", b"two"], [b"a" * 70_000, b"b" * 300_000, b"c"]])
def test_request_body_can_be_streamed(tmp_path: Path, chunks: list[bytes]) -> None:
    with fake_daemon(tmp_path, {"PUT /x": json_response(None)}) as fake:
        client(fake.url).stream("PUT", "/x", body=iter(chunks)).close()
        assert fake.requests == [("PUT /x", b"".join(chunks))]


def test_hijacked_connection_keeps_data_received_with_headers(tmp_path: Path) -> None:
    head = b"HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\n\r\nearly"
    with fake_daemon(tmp_path, {"POST /x": head}) as fake:
        connection = client(fake.url).hijack("/x")
        assert connection.read_some() == b"early"
        connection.close()


@pytest.mark.parametrize(
    ("raw", "message"),
    [
        (b"SSH-2.0-OpenSSH\r\n", "invalid HTTP response"),
        (b"", "closed the connection"),
        (b"HTTP/1.1 200 OK\r\nContent-Ty", "closed the connection"),
        (chunked_response(b"[]").removesuffix(b"0\r\n\r\n"), "closed the connection"),
        (chunked_response(b"[1, 2]").partition(b",")[0], "closed the connection"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nabc", "incomplete response from the daemon"),
    ],
)
def test_malformed_response_raises_connect_error(tmp_path: Path, raw: bytes, message: str) -> None:
    with fake_daemon(tmp_path, {"GET /x": raw}) as fake, pytest.raises(ConnectError, match=message):
        client(fake.url).get("/x")


def test_missing_socket_suggests_starting_the_daemon(tmp_path: Path) -> None:
    with pytest.raises(ConnectError, match="Is shoald running"):
        client(f"unix://{tmp_path}/none.sock").get("/x")


def test_names_and_queries_are_url_escaped() -> None:
    assert object_path("containers", "../images/x", "json") == "/containers/..%2Fimages%2Fx/json"
    assert image_api_path("a/b:1@sha256:c", "json") == "/images/a/b:1@sha256:c/json"
    assert (
        with_query("/x", {"q": "a b&c", "filters": {"l": ["ä"]}})
        == "/x?q=a%20b%26c&filters=%7B%22l%22%3A%20%5B%22%5Cu00e4%22%5D%7D"
    )
    with pytest.raises(CliError, match="empty"):
        object_path("containers", "")


def test_leftover_docker_host_is_named_instead_of_suggesting_a_context(tmp_path: Path) -> None:
    endpoint = resolve_daemon_endpoint(ConnectionOptions(), {"DOCKER_HOST": f"unix://{tmp_path}/none.sock"})
    with pytest.raises(ConnectError, match="unset DOCKER_HOST") as caught:
        DaemonClient(endpoint).get("/x")
    assert "context use" not in caught.value.message
