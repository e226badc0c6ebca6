"""Builds notifications and formats them for each kind of receiver. All functions are pure.

Names, commits and error messages are user-controlled, so they are kept inert: escaped in JSON, limited to one line in email headers, and
wrapped in a code block in chats, where markup and mentions have no effect.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import format_datetime
from typing import Any
from urllib.parse import urlsplit

from yarl import URL

from common.masking import sanitize_line
from common.model import Alert
from common.model.base import Spec
from common.text.commits import format_commit
from common.web.service_routes import is_localhost_name
from manager.controllers.notifications.destination import NTFY, SLACK, NotificationDestination, is_teams

MAX_LISTED_ALERTS = 5
_MAX_LISTED_ADDRESSES = 5
_MAX_CHAT_LENGTH = 1900  # characters; Discord allows 2,000
_MAX_TITLE_LENGTH = 200  # characters
# these could close the code block or form a Slack mention
_CHAT_ESCAPES = str.maketrans({"<": "‹", ">": "›", "`": "'"})
_EMAIL_POLICY = SMTP.clone(cte_type="7bit")


class Notification(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """A notification, which is also the webhook payload.

    `type` is "fault", "healed" (no new alerts), "deployed" or "test". A resent notification has the same `id`. `node` is the
    sending manager.
    """

    id: str
    type: str
    cluster: str
    node: str
    time: datetime
    title: str
    text: str
    faults: Sequence[Alert] = ()
    healed: Sequence[Alert] = ()


class DeployAnnouncement(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """Describes a successful deploy. `author` is that of a followed repository's commit, or else the user who deployed."""

    stack: str
    revision: int
    commit: str = ""
    subject: str = ""
    uncommitted: bool = False
    author: str = ""
    note: str = ""
    addresses: Sequence[str] = ()


class DeployNotification(Notification, frozen=True, kw_only=True):
    deploy: DeployAnnouncement


def build_deploy_notification(
    receiver_id: str, stack_id: str, deploy: DeployAnnouncement, cluster: str, node: str, at: datetime
) -> DeployNotification:
    headline = f"stack {deploy.stack}: deployed revision {deploy.revision}"
    readers_urls = [url for url in deploy.addresses if not is_localhost_name(urlsplit(url).hostname or "")]
    details = [
        ("note", deploy.note),
        ("commit", format_commit(deploy.commit, deploy.subject, uncommitted=deploy.uncommitted)),
        ("author", deploy.author),
        *(("address", address) for address in readers_urls[:_MAX_LISTED_ADDRESSES]),
    ]
    lines = [f"  {label}: {_single_line(text)}" for label, text in details if text]
    return DeployNotification(
        id=_notification_id(receiver_id, stack_id, deploy.revision),
        type="deployed",
        cluster=cluster,
        node=node,
        time=at,
        title=_single_line(f"Shoal: {headline}", _MAX_TITLE_LENGTH),
        text="\n".join([headline, *lines]),
        deploy=deploy,
    )


def build_test_notification(receiver: str, cluster: str, node: str, at: datetime) -> Notification:
    text = f"This is a test notification from `shoal notify test {receiver}`."
    return Notification(
        id=_notification_id(receiver, at),
        type="test",
        cluster=cluster,
        node=node,
        time=at,
        title="Shoal: test notification",
        text=text,
    )


def build_notification(
    receiver: str, alerts: Mapping[str, Alert], cluster: str, node: str, at: datetime
) -> Notification:
    """Build the notification for the new and resolved alerts in `alerts`. `receiver` is the receiver's ID."""
    firing = [alert for alert in alerts.values() if not alert.notified]
    resolved = [alert for alert in alerts.values() if alert.resolution]
    lines = [*_firing_lines(firing), *_resolved_lines(resolved)]
    count = len({alert.key for alert in (*firing, *resolved)}) - 1
    suffix = f" (and {count} more)" if count else ""
    first = firing[0].text if firing else resolved[0].resolution
    return Notification(
        id=_notification_id(
            receiver, *((alert.key, alert.since, alert.level, alert.resolution) for alert in alerts.values())
        ),
        type="fault" if firing else "healed",
        cluster=cluster,
        node=node,
        time=at,
        title=_single_line(f"Shoal: {first}", _MAX_TITLE_LENGTH - len(suffix)) + suffix,
        text="\n".join(lines),
        faults=firing,
        healed=resolved,
    )


def _notification_id(*parts: object) -> str:
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:24]


def _firing_lines(alerts: Sequence[Alert]) -> Iterator[str]:
    for alert in alerts[:MAX_LISTED_ALERTS]:
        yield _single_line(alert.text)
        if alert.next:
            yield f"  next: {_single_line(alert.next)}"
    if len(alerts) > MAX_LISTED_ALERTS:
        yield f"and {len(alerts) - MAX_LISTED_ALERTS} more: run `shoal doctor` to list them"


def _resolved_lines(alerts: Sequence[Alert]) -> Iterator[str]:
    for alert in alerts[:MAX_LISTED_ALERTS]:
        yield _single_line(alert.resolution)
    if len(alerts) > MAX_LISTED_ALERTS:
        yield f"and {len(alerts) - MAX_LISTED_ALERTS} more resolved"


def _single_line(text: str, max_length: int = 300) -> str:
    line = sanitize_line(text)
    return line if len(line) <= max_length else line[: max_length - 1] + "…"


def build_webhook_request(format_name: str, target: NotificationDestination, message: Notification) -> tuple[URL, Any]:
    """Return the URL and the JSON payload to post."""
    if format_name == SLACK and is_teams(target.url):
        return target.url, _build_teams_message(message)
    if format_name == SLACK:
        return target.url, {"text": _format_chat(message)}
    if format_name == NTFY:
        return _build_ntfy_request(target.url, message)
    return target.url, message


def _format_chat(message: Notification) -> str:
    text = message.text.translate(_CHAT_ESCAPES)
    text = text if len(text) <= _MAX_CHAT_LENGTH else text[: _MAX_CHAT_LENGTH - 1] + "…"
    return f"Shoal notification from {_single_line(message.node).translate(_CHAT_ESCAPES)}:\n```\n{text}\n```"


def _build_teams_message(message: Notification) -> dict[str, Any]:
    """Build an Adaptive Card, because a Teams workflow accepts and then discards any other payload. A TextRun has no markup."""
    lines = [f"Shoal notification from {_single_line(message.node)}:", *message.text.splitlines()]
    blocks = [{"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": line}]} for line in lines]
    card = {"type": "AdaptiveCard", "version": "1.2", "body": blocks}
    attachment = {"contentType": "application/vnd.microsoft.card.adaptive", "content": card}
    return {"type": "message", "attachments": [attachment]}


def _build_ntfy_request(url: URL, message: Notification) -> tuple[URL, dict[str, Any]]:
    """Build an ntfy request. Its JSON API is at the root URL and takes the topic in the payload."""
    priority, tag = (4, "warning") if message.type == "fault" else (3, "white_check_mark")
    fields = {"title": message.title, "message": message.text[:_MAX_CHAT_LENGTH], "priority": priority, "tags": [tag]}
    root = url.with_path(url.parent.raw_path, encoded=True, keep_query=True)  # the query may hold `auth`
    return root, {"topic": url.name, **fields}


def build_email(target: NotificationDestination, message: Notification) -> bytes:
    mail = EmailMessage(policy=_EMAIL_POLICY)
    mail["From"], mail["To"] = target.sender, ", ".join(target.to)
    mail["Subject"] = message.title.replace("=?", "= ?")  # "=?" starts an RFC 2047 encoded word, which would be decoded
    mail["Date"] = format_datetime(message.time)
    mail["Message-ID"] = f"<{message.id}@shoal.invalid>"
    mail["Auto-Submitted"] = "auto-generated"
    mail.set_content(f"{message.text}\n\nSent by {_single_line(message.node)} in cluster {message.cluster}\n")
    return mail.as_bytes()
