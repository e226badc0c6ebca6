"""Proof of names by DNS: records that a library for many providers, RFC 2136 or a program of the user's puts into the zone.

Everything here blocks: call it in a thread.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress

from manager.certificates.account import AcmeError, TxtRecord

DEFAULT_PROPAGATION_DELAY = 30.0  # seconds until all of a provider's servers have a new record
EXEC_TIMEOUT = 120  # seconds that a program may take
DNS_UPDATE_TIMEOUT = 10  # seconds, of a DNS server
TTL = 60
RFC_2136 = "rfc2136"
RecordUpdater = Callable[[str, TxtRecord], None]  # "add" or "remove"


@contextmanager
def challenge_publisher(dns: str, settings: Mapping[str, str]) -> Iterator[Callable[[Sequence[TxtRecord]], None]]:
    """What puts records into DNS, until the end of the block. `dns`: the provider's name, or the path of a program on managers' nodes.
    `settings`: what it needs, and `wait` in seconds."""
    kind = _exec_updater if dns.startswith("/") else _rfc2136_updater if dns == RFC_2136 else _lexicon_updater
    change = kind(dns, settings)
    added: list[TxtRecord] = []

    def publish(records: Sequence[TxtRecord]) -> None:
        for record in records:
            added.append(record)
            change("add", record)
        time.sleep(float(settings.get("wait", DEFAULT_PROPAGATION_DELAY)))

    try:
        yield publish
    finally:
        for record in added:
            with suppress(AcmeError):  # a record that stays does no harm
                change("remove", record)


def _exec_updater(path: str, settings: Mapping[str, str]) -> RecordUpdater:
    """PATH add|remove NAME VALUE, with the settings as environment variables."""

    def change(action: str, record: TxtRecord) -> None:
        env = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", **settings}
        try:
            done = subprocess.run(
                [path, action, *record], env=env, capture_output=True, timeout=EXEC_TIMEOUT, check=False
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise AcmeError(f"{path} could not {action} the record {record[0]}: {error}") from None
        if done.returncode:
            said = (done.stderr or done.stdout).decode(errors="replace").strip()[-300:]
            raise AcmeError(
                f"{path} could not {action} the record {record[0]}: {said or f'exit code {done.returncode}'}"
            )

    return change


def _rfc2136_updater(_: str, settings: Mapping[str, str]) -> RecordUpdater:
    """A server that takes updates by RFC 2136, signed by a TSIG key."""

    def change(action: str, record: TxtRecord) -> None:
        import dns.exception  # with the library for providers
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
            answer = dns.query.tcp(
                update, settings["server"], timeout=DNS_UPDATE_TIMEOUT, port=int(settings.get("port", 53))
            )
        except KeyError as missing:
            raise AcmeError(f"{RFC_2136} needs the setting {missing.args[0]}") from None
        except (dns.exception.DNSException, OSError, ValueError, EOFError) as error:
            raise AcmeError(
                f"{settings['server']} could not {action} the record {record[0]}: {error or type(error).__name__}"
            ) from None
        if answer.rcode():
            raise AcmeError(f"{settings['server']} refuses the record {record[0]}: {dns.rcode.to_text(answer.rcode())}")

    return change


def _lexicon_updater(name: str, settings: Mapping[str, str]) -> RecordUpdater:
    def change(action: str, record: TxtRecord) -> None:
        from lexicon.client import Client  # it takes a while, and few need it
        from lexicon.config import ConfigResolver

        own = {key: value for key, value in settings.items() if key not in ("wait", "zone")}
        given = {
            "provider_name": name,
            "domain": record[0].removeprefix("_acme-challenge."),
            "resolve_zone_name": True,
            **({"delegated": settings["zone"]} if "zone" in settings else {}),
            name: own,
        }
        try:
            with Client(ConfigResolver().with_dict(given)) as client:  # type: ignore[no-untyped-call]
                method = client.create_record if action == "add" else client.delete_record
                method(rtype="TXT", name=record[0], content=record[1])
        except Exception as error:  # noqa: BLE001 each provider raises its own
            raise AcmeError(
                f"{name} could not {action} the record {record[0]}: {error or type(error).__name__}"
            ) from None

    return change


def dns_provider_names() -> list[str]:
    from lexicon._private.discovery import find_providers

    return sorted((*find_providers(), RFC_2136))
