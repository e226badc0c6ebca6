"""Delivers a notification over HTTP or SMTP. Redirects are not followed, and TLS certificates are verified."""

from __future__ import annotations

import asyncio
import smtplib
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime

import aiohttp
import msgspec
import structlog
from yarl import URL

from common.aio.bounded_reads import read_first_bytes
from common.errors import RetryLater, ShoalError, Unavailable
from common.masking import sanitize_line
from common.model.receiver import HEARTBEAT
from common.net import tls_trust
from common.net.error_messages import describe_request_error
from common.net.outbound import outbound_request
from common.net.retry_after import parse_retry_after
from manager.controllers.notifications.destination import DEFAULT_PORTS, MAIL, NotificationDestination, display_address
from manager.controllers.notifications.formatting import Notification, build_email, build_webhook_request

SEND_TIMEOUT = 15.0  # seconds per HTTP request or SMTP command
_MAX_RESPONSE_LENGTH = 200  # characters shown to the user
_MAX_RESPONSE_BYTES = 16 << 10  # more than an echoed address, because a truncated secret would not be masked
_SMTP_OK = 250
_SMTP_LOGGED_IN = (235, 503)  # smtplib also accepts "already authenticated"
_SMTP_PERMANENT_FAILURE = 500  # and above
_UNKNOWN_CHECK = "OK (not found)"  # healthchecks.io sends this body with status 200

log = structlog.get_logger()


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
        message = _sanitize(target, error.message, 2 * _MAX_RESPONSE_LENGTH)
        raise (RetryLater(message, error.seconds) if isinstance(error, RetryLater) else Unavailable(message)) from None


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
        seconds = parse_retry_after(response.headers.get("Retry-After", ""), datetime.now(UTC))
        raise RetryLater(f"{display_address(target)} rejected the notification: {summary}", seconds)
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
            _log_in(target, smtp, url.user, password)
        _check_smtp_reply(target, smtp.mail(target.sender))
        rejected = _add_recipients(target, smtp)
        summary = _check_smtp_reply(target, smtp.data(build_email(target, message)))

    if not rejected:
        return summary
    log.warning("the mail server rejected some recipients", server=display_address(target), recipients=rejected)
    return f"rejected {', '.join(rejected)}, and accepted the others: {summary}"


def _log_in(target: NotificationDestination, smtp: smtplib.SMTP, user: str, password: str) -> None:
    reply: tuple[int, bytes | str]
    credentials = f"\0{user}\0{password}"
    try:
        if credentials.isascii():
            reply = smtp.login(user, password)
        else:  # smtplib lacks the UTF-8 of RFC 4616
            reply = smtp.docmd("AUTH", f"PLAIN {b64encode(credentials.encode()).decode()}")
    except smtplib.SMTPAuthenticationError as error:
        reply = error.smtp_code, error.smtp_error
    if reply[0] not in _SMTP_LOGGED_IN:
        raise Unavailable(f"{display_address(target)} rejected the user name or password: {_format_smtp_reply(*reply)}")


def _add_recipients(target: NotificationDestination, smtp: smtplib.SMTP) -> list[str]:
    """Return the addresses that the server rejects for good, which must not keep alerts from the others.

    Raises Unavailable if it rejects all of them, or defers one, so that the delivery is retried.
    """
    replies = {mailbox: smtp.rcpt(mailbox) for mailbox in target.to}
    rejected = [mailbox for mailbox, (code, _) in replies.items() if code >= _SMTP_PERMANENT_FAILURE]
    for mailbox, reply in replies.items():
        if mailbox not in rejected or len(rejected) == len(replies):
            _check_smtp_reply(target, reply)
    return rejected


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
    summary = _format_smtp_reply(*reply)
    if reply[0] not in (_SMTP_OK, _SMTP_OK + 1):
        raise Unavailable(f"{display_address(target)} rejected the email: {summary}")
    return summary


def _format_smtp_reply(code: int, text: bytes | str) -> str:
    return f"{code} {text if isinstance(text, str) else text.decode(errors='replace')}"
