"""Defines and validates a receiver's destination. It is stored encrypted, and only its scheme, host and port are shown."""

from __future__ import annotations

import re
from collections.abc import Sequence

import msgspec
from yarl import URL

from common.errors import InvalidArgument
from common.masking import MASK
from common.model.receiver import HEARTBEAT

WEBHOOK, SLACK, NTFY, MAIL = "webhook", "slack", "ntfy", "mail"
NOTIFICATION_FORMATS = (WEBHOOK, SLACK, NTFY, MAIL, HEARTBEAT)
DEFAULT_PORTS = {"http": 80, "https": 443, "smtp": 587, "smtps": 465}
MAX_FIELD_LENGTH = 4000  # characters in an address or password
MAX_RECIPIENTS = 50
_MIN_SUBSTRING_LENGTH = 8  # shorter secrets can occur inside words, so only whole words are masked
_MAILBOX_PATTERN = re.compile(r"[!-~]+@[A-Za-z0-9.-]+")
_MAILBOX_SPECIAL_CHARS = re.compile(r'[<>()\[\],;:"\\]')
_MATTERMOST_WEBHOOK_PATH = re.compile(r"/hooks/[a-z0-9]{26}/?")
_DISCORD_WEBHOOK_PATH = re.compile(r"/api/(v\d+/)?webhooks/\d+/[^/]+/?")


class NotificationDestination(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A receiver's address and credentials. `sender` and `to` apply only to email."""

    address: str
    password: str = ""
    sender: str = ""
    to: Sequence[str] = ()

    @property
    def url(self) -> URL:
        return URL(self.address)

    def redact(self, text: str) -> str:
        """Mask the password and the URL's path and query in `text`, because servers may echo the request."""
        url = self.url
        secrets = {self.password, url.password, url.raw_path_qs.strip("/"), *url.parts[1:], *url.query.values()}
        for parameter in url.raw_query_string.split("&"):
            name, equals, encoded_value = parameter.partition("=")
            secrets.add(encoded_value if equals else name)

        for secret in sorted(filter(None, secrets), key=len, reverse=True):
            pattern = re.escape(secret)
            text = re.sub(
                rf"(?<![^\W_]){pattern}(?![^\W_])" if len(secret) < _MIN_SUBSTRING_LENGTH else pattern, MASK, text
            )
        return text


def display_address(target: NotificationDestination) -> str:
    """Return the scheme, host and port, which are safe to display."""
    url = target.url
    return str(URL.build(scheme=url.scheme, host=url.host or "", port=url.explicit_port))


def detect_notification_format(url: URL) -> str:
    host, path = url.host or "", url.path
    if url.scheme in ("smtp", "smtps"):
        return MAIL
    if host == "hooks.slack.com" or _MATTERMOST_WEBHOOK_PATH.fullmatch(path) or _is_discord(url) or is_teams(url):
        return SLACK
    return NTFY if host == "ntfy.sh" else WEBHOOK


def validate_destination(target: NotificationDestination, format_name: str) -> tuple[NotificationDestination, str]:
    """Validate a destination and return it with its format, which is inferred if `format_name` is empty.

    Raises InvalidArgument. The message never includes the address.
    """
    if max(len(target.address), len(target.password)) > MAX_FIELD_LENGTH:
        raise InvalidArgument(
            f"the address and the password are limited to {MAX_FIELD_LENGTH} characters each",
            field="Address" if len(target.address) > MAX_FIELD_LENGTH else "Password",
        )
    url = _parse_address(target.address)
    resolved = format_name or detect_notification_format(url)
    if resolved not in NOTIFICATION_FORMATS:
        raise InvalidArgument(
            f"invalid notification format {resolved!r}: use {', '.join(NOTIFICATION_FORMATS[:-1])} or {NOTIFICATION_FORMATS[-1]}",
            field="Form",
        )
    if (resolved == MAIL) != url.scheme.startswith("smtp"):
        raise InvalidArgument(
            "the mail format requires an smtp:// or smtps:// address, and other formats require http:// or https://"
        )
    if resolved == MAIL:
        _check_mail(target)
    elif target.sender or target.to:
        raise InvalidArgument("--from and --to require an smtp:// or smtps:// address")
    if resolved == NTFY and not url.name:
        raise InvalidArgument("an ntfy address must end with a topic: https://ntfy.sh/TOPIC")
    if resolved == SLACK and _is_discord(url):
        slack_url = (url / "slack").with_query(url.query)  # a forum channel requires `thread_id`
        return msgspec.structs.replace(target, address=str(slack_url)), resolved
    return target, resolved


def _parse_address(address: str) -> URL:
    try:
        url = URL(address)
        valid = url.scheme in DEFAULT_PORTS and url.host and url.port != 0
    except ValueError:
        valid = False
    if not valid or not address.isprintable() or " " in address:
        raise InvalidArgument("invalid address: expected https://HOST/PATH, or smtp://HOST:PORT for email")
    return url


def _check_mail(target: NotificationDestination) -> None:
    if not target.sender or not target.to:
        raise InvalidArgument(
            "email requires a sender and at least one recipient: pass --from and --to",
            field="To" if target.sender else "From",
        )
    if len(target.to) > MAX_RECIPIENTS:
        raise InvalidArgument(f"too many recipients (maximum {MAX_RECIPIENTS}): use a mailing list", field="To")
    for mailbox in (target.sender, *target.to):
        if not _MAILBOX_PATTERN.fullmatch(mailbox) or _MAILBOX_SPECIAL_CHARS.search(mailbox):
            raise InvalidArgument(
                f"invalid email address {mailbox[:100]!r}: expected NAME@DOMAIN",
                field="From" if mailbox == target.sender else "To",
            )


def _is_discord(url: URL) -> bool:
    is_discord_host = f".{url.host}".endswith((".discord.com", ".discordapp.com"))  # its test versions have subdomains
    return is_discord_host and _DISCORD_WEBHOOK_PATH.fullmatch(url.path) is not None


def is_teams(url: URL) -> bool:
    """Return whether the URL belongs to a workflow of Microsoft Teams, or to one of its older connectors."""
    return (url.host or "").endswith((".api.powerplatform.com", ".webhook.office.com"))
