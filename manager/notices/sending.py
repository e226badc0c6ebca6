"""One message on its way to its server: nowhere else, and over TLS only to one that proves who it is."""

from __future__ import annotations

import asyncio
import smtplib
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager

import aiohttp
import msgspec
from yarl import URL

from common import trust
from common.errors import ShoalError, Unavailable
from common.http import read_prefix
from common.masking import plain
from manager.notices.message import Message, body, mail
from manager.notices.target import MAIL, PORTS, Target, server

PATIENCE = 15.0  # seconds for the whole of a web request, and for each word of a mail server
_ANSWER = 200  # characters that are shown
_DONE = 250  # SMTP's status of what was taken


async def send(form: str, target: Target, message: Message) -> str:
    """What the server answered. Raises Unavailable where it did not take the message."""
    try:
        if form == MAIL:
            return _shown(target, await asyncio.to_thread(_mail, target, message))
        return _shown(target, await _post(form, target, message))
    except (aiohttp.ClientError, OSError, smtplib.SMTPException, ValueError) as error:
        reason = "no answer" if isinstance(error, TimeoutError) else str(error) or type(error).__name__
        raise Unavailable(f"no message could be sent to {server(target)}: {_shown(target, reason)}") from None
    except ShoalError as error:
        raise Unavailable(_shown(target, error.message, 2 * _ANSWER)) from None


def _shown(target: Target, text: str, longest: int = _ANSWER) -> str:
    return plain(target.hidden(text))[:longest]


async def _post(form: str, target: Target, message: Message) -> str:
    url, content = body(form, target, message)
    headers = {"Content-Type": "application/json", "User-Agent": "shoal", **_authorization(target)}
    connector = aiohttp.TCPConnector(ssl=trust.system())
    limit = aiohttp.ClientTimeout(total=PATIENCE)
    async with (
        aiohttp.ClientSession(connector=connector, timeout=limit) as session,
        session.post(
            url.with_user(None), data=msgspec.json.encode(content), headers=headers, allow_redirects=False
        ) as response,
    ):
        said = (await read_prefix(response.content, 4 * _ANSWER)).decode(errors="replace")
        if response.status in range(300, 400):
            said = "it leads to another address, which is not followed: give that one"
        answer = f"{response.status} {response.reason or ''}: {said}".rstrip(": ")
    if response.status not in range(200, 300):
        raise Unavailable(f"{server(target)} refused the message: {answer}")
    return answer


def _authorization(target: Target) -> dict[str, str]:
    """A password without a user is a token."""
    user, password = target.url.user, target.password or target.url.password or ""
    if not user:
        return {"Authorization": f"Bearer {password}"} if password else {}
    return {"Authorization": f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}"}


def _mail(target: Target, message: Message) -> str:
    """Blocks."""
    url = target.url
    with _session(url) as smtp:
        if url.user and (password := target.password or url.password):
            if url.scheme == "smtp" and smtp.sock is not None and not hasattr(smtp.sock, "cipher"):
                raise Unavailable(f"{server(target)} offers no encryption (STARTTLS), so the password is not sent")
            smtp.login(url.user, password)
        _said(target, smtp.mail(target.sender))
        for mailbox in target.to:
            _said(target, smtp.rcpt(mailbox))
        return _said(target, smtp.data(mail(target, message)))


@contextmanager
def _session(url: URL) -> Iterator[smtplib.SMTP]:
    host, port = url.host or "", url.port or PORTS[url.scheme]
    if url.scheme == "smtps":
        smtp: smtplib.SMTP = smtplib.SMTP_SSL(host, port, timeout=PATIENCE, context=trust.system())
    else:
        smtp = smtplib.SMTP(host, port, timeout=PATIENCE)
    with smtp:
        smtp.ehlo()
        if url.scheme == "smtp" and smtp.has_extn("starttls"):
            smtp.starttls(context=trust.system())
        yield smtp


def _said(target: Target, answer: tuple[int, bytes]) -> str:
    """Raises Unavailable where the server refuses."""
    code, text = answer
    said = f"{code} {text.decode(errors='replace')}"
    if code not in (_DONE, _DONE + 1):
        raise Unavailable(f"{server(target)} refused the mail: {said}")
    return said
