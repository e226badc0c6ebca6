"""Tests overlapping requests, and uploads to a daemon that lacks the content transfer."""

from pathlib import Path

from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from cli.build.context_tree import scan_contexts
from cli.build.directory import BuildContextDirectory
from cli.build.request import BuildSources, ContextUpload, stream_build
from tests.harness.wait import until
from tests.unit.cli.fake import fake_daemon, json_response


def connect(url: str) -> DaemonClient:
    return DaemonClient(Endpoint(url, path=url.removeprefix("unix://")))


def test_prefetched_response_is_used_once_and_only_in_the_block(tmp_path: Path) -> None:
    with fake_daemon(tmp_path, {"GET /a": json_response("a"), "GET /b": json_response("b")}) as daemon:
        client = connect(daemon.url)
        with client.prefetch(["/a", "/b"]):
            until(lambda: len(daemon.lines) == 2, "both requests arrive before a response is read")
            assert client.get("/b") == "b"
            assert len(daemon.lines) == 2
            client.get("/b")
        client.get("/a")
    assert sorted(daemon.lines) == ["GET /a", "GET /a", "GET /b", "GET /b"]


def test_docker_engine_gets_an_archive_and_no_cache_image(tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text("FROM scratch")
    upload = ContextUpload(scan_contexts(BuildContextDirectory(str(tmp_path)), {}), "web", "shop", "cached")
    with (
        fake_daemon(tmp_path, {"POST /build": json_response({})}) as daemon,
        stream_build(connect(daemon.url), {}, BuildSources(str(tmp_path)), upload=upload),
    ):
        assert daemon.lines[-1] == "POST /build?dockerfile=Dockerfile"
    assert not upload.was_used
