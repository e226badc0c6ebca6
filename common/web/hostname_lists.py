"""Defines `hostnames_from`: the route on which it takes effect, and the format of the list that its URL returns."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

import msgspec

from common.model import ServiceSpec, WebRoute
from common.model.web import TLS_PASSTHROUGH
from common.notation.web import normalize_hostname
from common.web.service_routes import is_localhost_name, is_private_hostname

HOSTNAME_LIST_GRANT = "hostnames_from"  # among a user's hostnames, it allows the option; no hostname has an underscore
MAX_LISTED_HOSTNAMES = 10_000
_MAX_ENTRY_LENGTH = 253  # characters, as for a hostname
_LOCAL_TLDS = ("local", "localdomain", "lan", "home", "corp", "arpa")  # in addition to the private ones


def find_listing_route(spec: ServiceSpec) -> WebRoute | None:
    """Return the route whose `hostnames_from` takes effect. Other names must not make a `localhost` route public."""
    for route in spec.web:
        if route.hostnames_from and route.tls != TLS_PASSTHROUGH and not is_localhost_name(route.host):
            return route
    return None


def parse_hostname_list(text: str) -> frozenset[str]:
    """Return the entries of a reply, with hostnames normalized. Raises ValueError if the reply is not a list.

    An invalid entry is kept, so that one customer's typo does not block the others and can be reported.
    """
    text = text.removeprefix("\ufeff").strip()
    if not text:
        raise ValueError("the reply is blank: return [] for an empty list")

    is_json = text.startswith("[")
    items = _decode_array(text) if is_json else text.splitlines()
    entries = {item.strip() for item in items} - {""}
    if len(entries) > MAX_LISTED_HOSTNAMES:
        raise ValueError(f"the reply has {len(entries)} entries, but the limit is {MAX_LISTED_HOSTNAMES}")

    # Such as an error page with status 200. PHP appends its error to the names that it has already printed.
    is_document = any(entry.startswith(("<", "{")) for entry in entries)
    if not is_json and (is_document or not any("." in normalize_hostname(entry) for entry in entries)):
        raise ValueError("the reply is not a list: return one hostname on each line, or a JSON array")
    return frozenset(map(normalize_list_entry, entries))


def _decode_array(text: str) -> list[str]:
    try:
        return msgspec.json.decode(text, type=list[str])
    except msgspec.DecodeError as error:
        raise ValueError(f"the reply is not a JSON array of strings: {error}") from None


def normalize_list_entry(entry: str) -> str:
    if len(entry) > _MAX_ENTRY_LENGTH:  # converting a huge Unicode name would take minutes
        return entry[:_MAX_ENTRY_LENGTH] + "…"
    return normalize_hostname(entry) or entry


def digest_hostname_list(entries: Iterable[str]) -> str:
    return hashlib.sha256(msgspec.json.encode(sorted(entries))).hexdigest()


def describe_unusable_entry(entry: str) -> str:
    """Return why no cluster serves the entry, or ""."""
    if not entry.isascii() or normalize_hostname(entry) != entry:
        return "it is not a hostname"
    if entry.startswith("*"):
        return "it is a wildcard"

    parent, _, top_level = entry.rpartition(".")
    if top_level.isdecimal():
        return "it is an IP address"
    if not parent or is_private_hostname(entry) or top_level in _LOCAL_TLDS:
        return "it is a local name"
    return ""
