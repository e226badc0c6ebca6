"""Tests notification formats and destinations, including the escaping of user-supplied text."""

from datetime import UTC, datetime
from email import message_from_bytes
from email.policy import default
from typing import Any

import pytest

from common.errors import InvalidArgument
from common.model import Alert
from manager.controllers.notifications.destination import NotificationDestination, display_address, validate_destination
from manager.controllers.notifications.formatting import (
    MAX_LISTED_ALERTS,
    Notification,
    build_email,
    build_notification,
    build_webhook_request,
)

AT = datetime(2026, 1, 2, tzinfo=UTC)
INJECTION_TEXT = "it <!channel> ended\r\nBcc: all@example.com\x1b[31m ``` @everyone &lt;"


def _message(*texts: str, end: str = "") -> Notification:
    alerts = {
        text: Alert(topic="services", subject=text, text=text, next="`shoal ps`", resolution=end) for text in texts
    }
    return build_notification("r", alerts, "c", "m1", AT)


def test_slack_message_escapes_user_text_and_limits_length() -> None:
    text = build_webhook_request(
        "slack", NotificationDestination(address="https://hooks.slack.com/x"), _message(INJECTION_TEXT)
    )[1]["text"]
    assert text.count("```") == 2
    assert text.endswith("```")
    assert not {"<", ">", "\x1b", "\r"} & {*text}
    assert "it ‹!channel› ended Bcc: all@example.com [31m ''' @everyone &lt;" in text
    many = build_webhook_request(
        "slack",
        NotificationDestination(address="https://hooks.slack.com/x"),
        _message(*(str(n) * 999 for n in range(9))),
    )
    assert len(many[1]["text"]) < 2000


def test_mail_subject_cannot_inject_headers() -> None:
    target = NotificationDestination(
        address="smtp://mail", sender="shoal@example.com", to=["a@example.com", "b@example.com"]
    )
    data = build_email(target, _message(f"{INJECTION_TEXT} ü"))
    email = message_from_bytes(data, policy=default)
    assert email["To"] == "a@example.com, b@example.com"
    assert email["Bcc"] is None
    assert email["Subject"].strip().startswith("Shoal: it <!channel> ended Bcc: all@example.com")
    assert data.isascii()
    assert max(map(len, data.split(b"\r\n"))) < 999


@pytest.mark.parametrize("text", ["=?utf-8?q?other?=", "=?x?b?AA?="])
def test_mail_subject_does_not_decode_encoded_words(text: str) -> None:
    target = NotificationDestination(address="smtp://mail", sender="shoal@example.com", to=["a@example.com"])
    email = message_from_bytes(build_email(target, _message(text)), policy=default)
    assert email["Subject"] == f"Shoal: = {text[1:]}"


def test_notification_lists_the_first_alerts_and_counts_the_rest() -> None:
    notification = _message(*(f"service {n}" for n in range(MAX_LISTED_ALERTS + 3)))
    assert notification.title == f"Shoal: service 0 (and {MAX_LISTED_ALERTS + 2} more)"
    assert "and 3 more: run `shoal doctor`" in notification.text
    assert len(notification.faults) == MAX_LISTED_ALERTS + 3
    assert notification.type == "fault"
    assert notification.id == _message(*(f"service {n}" for n in range(MAX_LISTED_ALERTS + 3))).id, (
        "a repeated notification must have the same ID"
    )


def test_ntfy_topic_is_sent_in_the_body() -> None:
    url, body = build_webhook_request(
        "ntfy", NotificationDestination(address="https://me:pw@ntfy.example.com/base/ops"), _message("x")
    )
    assert (str(url), body["topic"], body["priority"]) == ("https://me:pw@ntfy.example.com/base", "ops", 4)


@pytest.mark.parametrize(
    ("address", "form", "displayed"),
    [
        ("https://example.com/hooks/mine?key=1", "webhook", "https://example.com"),
        ("https://hooks.slack.com/services/T0/B0/x", "slack", "https://hooks.slack.com"),
        ("https://chat.example.com:8443/hooks/" + "a1" * 13, "slack", "https://chat.example.com:8443"),
        ("https://discord.com/api/webhooks/12/x-y_z", "slack", "https://discord.com"),
        ("https://canary.discord.com/api/webhooks/12/x-y_z", "slack", "https://canary.discord.com"),
        ("https://ntfy.sh/topic", "ntfy", "https://ntfy.sh"),
        ("http://[::1]:81/x", "webhook", "http://[::1]:81"),
    ],
)
def test_format_is_inferred_from_the_address(address: str, form: str, displayed: str) -> None:
    target, inferred = validate_destination(NotificationDestination(address=address), "")
    assert (inferred, display_address(target)) == (form, displayed)
    assert target.address.endswith("/slack") == ("discord" in address)


def test_smtp_address_selects_mail_and_hides_the_user() -> None:
    target = NotificationDestination(
        address="smtp://me%40example.com@mail.example.com:25", sender="a@b.c", to=["d@e.f"]
    )
    assert validate_destination(target, "")[1] == "mail"
    assert target.url.user == "me@example.com"
    assert display_address(target) == "smtp://mail.example.com:25"


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"address": "example.com"}, "invalid address"),
        ({"address": "https://a b/"}, "invalid address"),
        ({"address": "https://a:99999/"}, "invalid address"),
        ({"address": "file:///etc/passwd"}, "invalid address"),
        ({"address": "https://a/\n"}, "invalid address"),
        ({"address": "https://a/" + "x" * 4000}, "limited to 4000"),
        ({"address": "https://ntfy.sh/"}, "must end with a topic"),
        ({"address": "https://a/", "to": ["a@b.c"]}, "--from and --to require an smtp://"),
        ({"address": "smtp://a"}, "pass --from and --to"),
        ({"address": "smtp://a", "sender": "a@b.c", "to": ["a@b.c\nBcc: d@e.f"]}, "invalid email address"),
        ({"address": "smtp://a", "sender": "a@b.c", "to": ["<a@b.c>"]}, "invalid email address"),
    ],
)
def test_invalid_destination_is_rejected(fields: dict[str, Any], reason: str) -> None:
    with pytest.raises(InvalidArgument, match=reason):
        validate_destination(NotificationDestination(**fields), "")


def test_secrets_echoed_in_a_response_are_redacted() -> None:
    target = NotificationDestination(
        address="https://me:password1@a.example/services/T0/secret-token?key=abcdefgh", password="hushhush"
    )
    redacted = target.redact("no /services/T0/secret-token, no secret-token, no password1, no hushhush")
    assert not [word for word in ("secret", "password1", "hush") if word in redacted]


def test_short_secrets_are_redacted_as_whole_words() -> None:
    target = NotificationDestination(address="https://ntfy.example/ops?key=k3y", password="pw")
    assert (
        target.redact("topic ops stops: bad key k3y, password 'pw'") == "topic *** stops: bad key ***, password '***'"
    )


@pytest.mark.parametrize(
    ("address", "requested"),
    [
        ("https://discord.com/api/webhooks/1/x?thread_id=7", "https://discord.com/api/webhooks/1/x/slack?thread_id=7"),
        ("https://discord.com/api/webhooks/1/x/?thread_id=7", "https://discord.com/api/webhooks/1/x/slack?thread_id=7"),
        ("https://ntfy.sh/ops?auth=a%2Bb", "https://ntfy.sh/?auth=a%2Bb"),
        ("https://example.com/hook?key=a%2Bb", "https://example.com/hook?key=a%2Bb"),
    ],
)
def test_query_of_the_address_is_sent(address: str, requested: str) -> None:
    target, form = validate_destination(NotificationDestination(address=address), "")
    url, _ = build_webhook_request(form, target, _message("x"))
    assert str(url) == requested
    assert "?" not in display_address(target)


@pytest.mark.parametrize(
    "address",
    [
        "https://a1.b2.environment.api.powerplatform.com:443/powerautomate/automations/direct/workflows/c3?sig=x",
        "https://example.webhook.office.com/webhookb2/a1",
    ],
)
def test_teams_gets_an_adaptive_card_unless_the_user_asks_for_json(address: str) -> None:
    message = _message("[web](https://example.com) is down")
    target, form = validate_destination(NotificationDestination(address=address), "")
    url, body = build_webhook_request(form, target, message)

    assert url == target.url
    assert body["type"] == "message"
    (attachment,) = body["attachments"]
    assert attachment["contentType"] == "application/vnd.microsoft.card.adaptive"
    assert attachment["content"]["type"] == "AdaptiveCard"
    runs = [run for block in attachment["content"]["body"] for run in block["inlines"]]
    assert {"type": "TextRun", "text": "[web](https://example.com) is down"} in runs

    target, form = validate_destination(NotificationDestination(address=address), "webhook")
    assert build_webhook_request(form, target, message) == (target.url, message)
