"""Publishes DNS-01 challenge records through a lexicon provider, an RFC 2136 server or a user-supplied executable.

Everything here blocks, so call it in a thread.
"""

from __future__ import annotations

import base64
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from ipaddress import ip_address

from common.errors import InvalidArgument
from common.net.error_messages import describe_request_error
from manager.controllers.certificates.account import AcmeError, TxtRecord

DEFAULT_PROPAGATION_DELAY = 30.0  # seconds for a record to reach all of a provider's servers
EXEC_TIMEOUT = 120  # seconds
DNS_UPDATE_TIMEOUT = 10  # seconds
TTL = 60
MAX_PROPAGATION_DELAY = 3600  # seconds
_RFC_2136_REQUIRED_SETTINGS = ("server", "zone", "key", "secret")
RFC_2136 = "rfc2136"
RecordUpdater = Callable[[str, TxtRecord], None]  # the action is "add" or "remove"


def validate_dns_settings(dns: str, settings: Mapping[str, str]) -> None:
    """Raise InvalidArgument for settings with which no challenge could succeed."""
    if any(not name or "=" in name or "\0" in name + value for name, value in settings.items()):
        raise InvalidArgument(
            "invalid DNS setting: a name must not be empty or contain '=', and NUL bytes are not allowed"
        )
    _require_number(settings, "wait", float, 0, MAX_PROPAGATION_DELAY)
    if dns != RFC_2136:
        return
    if missing := [name for name in _RFC_2136_REQUIRED_SETTINGS if not settings.get(name)]:
        raise InvalidArgument(f"DNS provider {RFC_2136} requires these settings in --dns-file: {', '.join(missing)}")
    _require_number(settings, "port", int, 1, 65535)
    try:
        ip_address(settings["server"])
    except ValueError:
        raise InvalidArgument(f"invalid DNS setting server={settings['server']!r}: expected an IP address") from None
    try:
        base64.b64decode(settings["secret"], validate=True)
    except ValueError:
        raise InvalidArgument("invalid DNS setting secret: expected the TSIG key in base64") from None


def _require_number(settings: Mapping[str, str], name: str, parse: Callable[[str], float], low: int, high: int) -> None:
    with suppress(ValueError):
        if name not in settings or low <= parse(settings[name]) <= high:
            return
    raise InvalidArgument(f"invalid DNS setting {name}={settings[name]!r}: expected a number from {low} to {high}")


@contextmanager
def dns_challenge_publisher(dns: str, settings: Mapping[str, str]) -> Iterator[Callable[[Sequence[TxtRecord]], None]]:
    """Yield a function that publishes TXT records, and remove the records on exit.

    `dns` is a provider name or the path of an executable on the managers. `settings` holds its options, plus `wait`, the
    propagation delay in seconds.
    """
    factory = _exec_updater if dns.startswith("/") else _rfc2136_updater if dns == RFC_2136 else _lexicon_updater
    update = factory(dns, settings)
    added: list[TxtRecord] = []

    def publish(records: Sequence[TxtRecord]) -> None:
        for record in records:
            added.append(record)
            update("add", record)
        time.sleep(float(settings.get("wait", DEFAULT_PROPAGATION_DELAY)))

    try:
        yield publish
    finally:
        for record in added:
            with suppress(AcmeError):  # a leftover record is harmless
                update("remove", record)


def _exec_updater(path: str, settings: Mapping[str, str]) -> RecordUpdater:
    """Return an updater that runs `PATH add|remove NAME VALUE`, with the settings as environment variables."""

    def change(action: str, record: TxtRecord) -> None:
        env = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", **settings}
        try:
            result = subprocess.run(
                [path, action, *record], env=env, capture_output=True, timeout=EXEC_TIMEOUT, check=False
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise AcmeError(f"{path} failed to {action} DNS record {record[0]}: {error}") from None
        if result.returncode:
            output = (result.stderr or result.stdout).decode(errors="replace").strip()[-300:]
            raise AcmeError(
                f"{path} failed to {action} DNS record {record[0]}: {output or f'exit code {result.returncode}'}"
            )

    return change


def _rfc2136_updater(_: str, settings: Mapping[str, str]) -> RecordUpdater:
    """Return an updater that sends TSIG-signed RFC 2136 dynamic updates."""

    def change(action: str, record: TxtRecord) -> None:
        import dns.exception  # installed as a dependency of lexicon
        import dns.query
        import dns.tsigkeyring
        import dns.update

        try:
            key = dns.tsigkeyring.from_text(
                {settings["key"]: (settings.get("algorithm", "hmac-sha256"), settings["secret"])}
            )
            update = dns.update.Update(settings["zone"], keyring=key)
            name = dns.name.from_text(record[0])
            if action == "add":
                update.add(name, TTL, "TXT", record[1])
            else:
                update.delete(name, "TXT", record[1])
            response = dns.query.tcp(
                update, settings["server"], timeout=DNS_UPDATE_TIMEOUT, port=int(settings.get("port", 53))
            )
        except KeyError as missing:
            raise AcmeError(f"DNS provider {RFC_2136} requires the setting {missing.args[0]}") from None
        except (dns.exception.DNSException, OSError, ValueError, EOFError) as error:
            raise AcmeError(
                f"failed to {action} DNS record {record[0]} on {settings['server']}: {describe_request_error(error)}"
            ) from None
        if response.rcode():
            raise AcmeError(
                f"{settings['server']} rejected the update of DNS record {record[0]}: {dns.rcode.to_text(response.rcode())}"
            )

    return change


def _lexicon_updater(name: str, settings: Mapping[str, str]) -> RecordUpdater:
    def change(action: str, record: TxtRecord) -> None:
        from lexicon.client import Client  # slow to import and rarely needed
        from lexicon.config import ConfigResolver

        options = {key: value for key, value in settings.items() if key not in ("wait", "zone")}
        config = {
            "provider_name": name,
            "domain": record[0].removeprefix("_acme-challenge."),
            "resolve_zone_name": True,
            **({"delegated": settings["zone"]} if "zone" in settings else {}),
            name: options,
        }
        try:
            with Client(ConfigResolver().with_dict(config)) as client:  # type: ignore[no-untyped-call]
                method = client.create_record if action == "add" else client.delete_record
                method(rtype="TXT", name=record[0], content=record[1])
        except Exception as error:  # noqa: BLE001 each provider raises its own
            raise AcmeError(
                f"{name} failed to {action} DNS record {record[0]}: {describe_request_error(error)}"
            ) from None

    return change


def dns_provider_names() -> list[str]:
    from lexicon._private.discovery import find_providers

    return sorted((*find_providers(), RFC_2136))
