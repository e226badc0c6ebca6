"""Tests that notifications are delivered only to the configured server."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest
from aiohttp import web

from common.errors import Unavailable
from common.model import EPOCH
from manager.controllers.notifications.delivery import send_heartbeat, send_notification
from manager.controllers.notifications.destination import NotificationDestination
from manager.controllers.notifications.formatting import build_test_notification
from manager.controllers.runner import Controller, ControllerRunner
from tests.harness.certificates import CertificateAuthority
from tests.harness.letterbox import NotificationSink
from tests.harness.serving import chunked_response, serving

SAMPLE_NOTIFICATION = build_test_notification("ops", "c", "m1", EPOCH)


@pytest.fixture
async def sink_and_url(tmp_path: Path) -> AsyncIterator[tuple[NotificationSink, str]]:
    sink = NotificationSink(tmp_path)

    async def redirect(_: web.Request) -> web.Response:
        raise web.HTTPFound("/inbox")

    app = web.Application()
    app.add_routes([web.post("/elsewhere", redirect), web.post("/{path:.*}", sink.handle_http)])
    async with serving(app) as address:
        yield sink, f"http://{address}"


async def test_password_without_a_user_is_sent_as_a_bearer_token(sink_and_url: tuple[NotificationSink, str]) -> None:
    sink, url = sink_and_url
    assert (
        await send_notification(
            "webhook", NotificationDestination(address=f"{url}/a", password="tk"), SAMPLE_NOTIFICATION
        )
        == "200 OK: taken"
    )
    user = url.replace("://", "://me@")
    await send_notification("webhook", NotificationDestination(address=f"{user}/a", password="pw"), SAMPLE_NOTIFICATION)
    assert [message["login"] for message in sink.messages()] == ["Bearer tk", "Basic bWU6cHc="]


async def test_no_redirect_is_followed(sink_and_url: tuple[NotificationSink, str]) -> None:
    sink, url = sink_and_url
    with pytest.raises(Unavailable, match=r"302 Found: redirects are not followed"):
        await send_notification("webhook", NotificationDestination(address=f"{url}/elsewhere"), SAMPLE_NOTIFICATION)
    assert sink.messages() == []


@pytest.mark.parametrize(("header", "delay"), [("30", 30), ("1", 5), ("soon", 5), ("9" * 400, 900)])
async def test_retry_waits_as_long_as_the_receiver_requests(header: str, delay: int) -> None:
    async def reject(_: web.Request) -> web.Response:
        return web.Response(status=429, headers={"Retry-After": header})

    class Sender(Controller):
        name, duty, retry_delays = "sender", None, (5.0, 900.0)

        async def sync(self, key: str) -> None:
            await send_notification("webhook", NotificationDestination(address=f"http://{key}/"), SAMPLE_NOTIFICATION)

    app = web.Application()
    app.router.add_post("/", reject)
    async with serving(app) as address:
        assert await ControllerRunner(Mock(), Sender(), Mock()).sync(address) == delay


async def test_nothing_is_sent_to_a_server_with_an_untrusted_certificate(tmp_path: Path) -> None:
    sink, app = NotificationSink(tmp_path), web.Application()
    app.router.add_post("/", sink.handle_http)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(*CertificateAuthority(tmp_path / "ca").issue("server", use="server"))
    async with serving(app, tls=tls) as address:
        with pytest.raises(Unavailable, match="certificate"):
            await send_notification(
                "webhook", NotificationDestination(address=f"https://{address}/"), SAMPLE_NOTIFICATION
            )
    assert sink.messages() == []


async def test_a_password_for_mail_needs_encryption(tmp_path: Path) -> None:
    sink = NotificationSink(tmp_path)
    async with await asyncio.start_server(sink.handle_smtp, "127.0.0.1", 0) as server:
        endpoint = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        envelope = {"sender": "a@b.c", "to": ["d@e.f", "g@h.i"]}
        assert (
            await send_notification(
                "mail", NotificationDestination(address=f"smtp://me@{endpoint}", **envelope), SAMPLE_NOTIFICATION
            )
            == "250 kept"
        )
        with pytest.raises(Unavailable, match="does not support STARTTLS"):
            await send_notification(
                "mail",
                NotificationDestination(address=f"smtp://me@{endpoint}", password="pw", **envelope),
                SAMPLE_NOTIFICATION,
            )
    assert [message["to"] for message in sink.messages()] == [["d@e.f", "g@h.i"]]


@pytest.mark.parametrize(("body", "expected"), [("no such channel", "no such channel"), ("x" * 1000, "x" * 200)])
async def test_error_response_is_reported_when_it_arrives_in_chunks(body: str, expected: str) -> None:
    async def reject(_: web.Request) -> web.Response:
        return chunked_response(body.encode(), status=404)

    app = web.Application()
    app.router.add_post("/", reject)
    async with serving(app) as address:
        with pytest.raises(Unavailable, match=f"404 Not Found: {expected}"):
            await send_notification(
                "webhook", NotificationDestination(address=f"http://{address}/"), SAMPLE_NOTIFICATION
            )


async def test_webhook_is_sent_through_the_proxy(
    sink_and_url: tuple[NotificationSink, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    sink, url = sink_and_url
    monkeypatch.setenv("HTTP_PROXY", url)
    await send_notification("webhook", NotificationDestination(address="http://far.invalid/a"), SAMPLE_NOTIFICATION)
    assert len(sink.messages()) == 1


async def test_mail_client_greets_again_after_starttls(monkeypatch: pytest.MonkeyPatch) -> None:
    smtp = MagicMock(**{f"{command}.return_value": (250, b"ok") for command in ("mail", "rcpt", "data")})
    monkeypatch.setattr("smtplib.SMTP", lambda *_, **__: smtp)
    relay = NotificationDestination(address="smtp://127.0.0.1", sender="a@b.c", to=["d@e.f"])
    await send_notification("mail", relay, SAMPLE_NOTIFICATION)
    commands = [name for name, *_ in smtp.method_calls if name != "has_extn"]
    assert commands == ["ehlo", "starttls", "ehlo", "mail", "rcpt", "data"]


@pytest.mark.parametrize("form", ["ntfy", "webhook"])
@pytest.mark.parametrize("query", ["auth=hush%2Bhush", "hush-hush", f"a=1&auth={'hush' * 500}"], ids=range(3))
async def test_query_reaches_the_server_and_is_masked_in_its_error(form: str, query: str) -> None:
    received: list[str] = []

    async def reject(request: web.Request) -> web.Response:
        received.append(request.rel_url.raw_query_string)
        return web.Response(status=403, text=f"cannot POST {request.raw_path} with {request.query.get('auth')}")

    app = web.Application()
    app.router.add_post("/{path:.*}", reject)
    async with serving(app) as address:
        target = NotificationDestination(address=f"http://{address}/ops?{query}")
        with pytest.raises(Unavailable, match="403 Forbidden: cannot POST") as rejection:
            await send_notification(form, target, SAMPLE_NOTIFICATION)
    assert received == [query]
    assert "hush" not in rejection.value.message


async def test_heartbeat_is_a_get_request_that_fails_for_an_unknown_check(tmp_path: Path) -> None:
    sink = NotificationSink(tmp_path)

    async def reject(_: web.Request) -> web.Response:
        return web.Response(text="OK (not found)")

    app = web.Application()
    app.add_routes([web.get("/deleted-check", reject), web.get("/api/push/token", sink.handle_heartbeat)])
    async with serving(app) as address:
        await send_heartbeat(NotificationDestination(address=f"http://{address}/api/push/token?status=up&msg=OK&ping="))
        with pytest.raises(Unavailable, match="does not know this URL") as failure:
            await send_heartbeat(NotificationDestination(address=f"http://{address}/deleted-check"))
    assert sink.messages() == [{"heartbeat": "/api/push/token?status=up&msg=OK&ping="}]
    assert "deleted-check" not in failure.value.message
