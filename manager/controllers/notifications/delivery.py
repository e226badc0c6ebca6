"""Delivers a notification over HTTP or SMTP. Redirects are not followed, and TLS certificates are verified."""

from __future__ import annotations

import asyncio
import smtplib
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager

import aiohttp
import msgspec
from yarl import URL

from common.aio.bounded_reads import read_first_bytes
from common.errors import ShoalError, Unavailable
from common.masking import sanitize_line
from common.model.receiver import HEARTBEAT
from common.net import tls_trust
from common.net.error_messages import describe_request_error
from common.net.outbound import outbound_request
from manager.controllers.notifications.destination import DEFAULT_PORTS, MAIL, NotificationDestination, display_address
from manager.controllers.notifications.formatting import Notification, build_email, build_webhook_request

SEND_TIMEOUT = 15.0  # seconds per HTTP request or SMTP command
_MAX_RESPONSE_LENGTH = 200  # characters shown to the user
_MAX_RESPONSE_BYTES = 16 << 10  # more than an echoed address, because a truncated secret would not be masked
_SMTP_OK = 250
_UNKNOWN_CHECK = "OK (not found)"  # healthchecks.io sends this body with status 200


async def send_notification(format_name: str, target: NotificationDestination, message: Notification) -> str:
    """Send a notification and return the server's response. Raises Unavailable if it is not accepted."""
    if format_name == HEARTBEAT:  # for a test
        return await send_heartbeat(target)
    with _masking_errors(target):
        if format_name == MAIL:
            return _sanitize(target, await asyncio.to_thread(_send_email, target, message))
        url, content = build_webhook_request(format_name, target, message)
        return _sanitize(target, await _send_http(target, url, msgspec.json.encode(content)))


async def send_heartbeat(target: NotificationDestination) -> str:
    """Call the URL with GET, because Uptime Kuma 1 may reject other methods. Returns and raises like `send_notification`."""
    with _masking_errors(target):
        summary = await _send_http(target, target.url)
        if summary.endswith(_UNKNOWN_CHECK):
            raise Unavailable(f"{display_address(target)} does not know this URL: {summary}")
        return _sanitize(target, summary)


@contextmanager
def _masking_errors(target: NotificationDestination) -> Iterator[None]:
    """Convert delivery errors to Unavailable, without the destination's secrets."""
    try:
        yield
    except (aiohttp.ClientError, OSError, smtplib.SMTPException, ValueError) as error:
        reason = "timed out" if isinstance(error, TimeoutError) else describe_request_error(error)
        raise Unavailable(
            f"failed to send notification to {display_address(target)}: {_sanitize(target, reason)}"
        ) from None
    except ShoalError as error:
        raise Unavailable(_sanitize(target, error.message, 2 * _MAX_RESPONSE_LENGTH)) from None


def _sanitize(target: NotificationDestination, text: str, max_length: int = _MAX_RESPONSE_LENGTH) -> str:
    return sanitize_line(target.redact(text))[:max_length]


async def _send_http(target: NotificationDestination, url: URL, payload: bytes | None = None) -> str:
    """Post the JSON payload, or send a GET request if there is none."""
    method = "GET"
    headers = _auth_header(target)
    if payload is not None:
        method = "POST"
        headers["Content-Type"] = "application/json"

    async with outbound_request(
        method, url.with_user(None), timeout=SEND_TIMEOUT, data=payload, headers=headers
    ) as response:
        body = (await read_first_bytes(response.content, _MAX_RESPONSE_BYTES)).decode(errors="replace")
        if response.status in range(300, 400):
            body = "redirects are not followed: use the final URL"
        summary = f"{response.status} {response.reason or ''}: {body}".rstrip(": ")
    if response.status not in range(200, 300):
        raise Unavailable(f"{display_address(target)} rejected the notification: {summary}")
    return summary


def _auth_header(target: NotificationDestination) -> dict[str, str]:
    """Return the Authorization header. A password without a username is sent as a bearer token."""
    user, password = target.url.user, target.password or target.url.password or ""
    if not user:
        return {"Authorization": f"Bearer {password}"} if password else {}
    return {"Authorization": f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}"}


def _send_email(target: NotificationDestination, message: Notification) -> str:
    """Send the notification by email. This blocks."""
    url = target.url
    with _smtp_session(url) as smtp:
        if url.user and (password := target.password or url.password):
            if url.scheme == "smtp" and smtp.sock is not None and not hasattr(smtp.sock, "cipher"):
                raise Unavailable(
                    f"{display_address(target)} does not support STARTTLS: refusing to send the password unencrypted"
                )
            smtp.login(url.user, password)
        _check_smtp_reply(target, smtp.mail(target.sender))
        for mailbox in target.to:
            _check_smtp_reply(target, smtp.rcpt(mailbox))
        return _check_smtp_reply(target, smtp.data(build_email(target, message)))


@contextmanager
def _smtp_session(url: URL) -> Iterator[smtplib.SMTP]:
    host, port = url.host or "", url.port or DEFAULT_PORTS[url.scheme]
    if url.scheme == "smtps":
        smtp: smtplib.SMTP = smtplib.SMTP_SSL(
            host, port, timeout=SEND_TIMEOUT, context=tls_trust.system_tls_client_context()
        )
    else:
        smtp = smtplib.SMTP(host, port, timeout=SEND_TIMEOUT)
    with smtp:
        smtp.ehlo()
        if url.scheme == "smtp" and smtp.has_extn("starttls"):
            smtp.starttls(context=tls_trust.system_tls_client_context())
            smtp.ehlo()  # the server forgets the first one (RFC 3207, section 4.2)
        yield smtp


def _check_smtp_reply(target: NotificationDestination, reply: tuple[int, bytes]) -> str:
    """Format an SMTP reply. Raises Unavailable if it is a rejection."""
    code, text = reply
    summary = f"{code} {text.decode(errors='replace')}"
    if code not in (_SMTP_OK, _SMTP_OK + 1):
        raise Unavailable(f"{display_address(target)} rejected the email: {summary}")
    return summary
