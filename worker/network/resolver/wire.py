"""Parses DNS queries and builds responses (RFC 1035, RFC 6891). It performs no I/O and is safe on untrusted input.

It supports only what the embedded resolver needs: a single question, and A, AAAA, PTR and SRV records. Anything else is forwarded
unparsed.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Sequence

A, PTR, AAAA, SRV, OPT, ANY = 1, 12, 28, 33, 41, 255
NOERROR, FORMERR, SERVFAIL, NXDOMAIN, NOTIMP, REFUSED = 0, 1, 2, 3, 4, 5
UDP_LIMIT = 512  # bytes, unless the client sets an EDNS size
_EDNS_LIMIT = 1232
_HEADER = struct.Struct(">6H")
_QUESTION = struct.Struct(">HH")
_RECORD = struct.Struct(">HHIH")
_QUESTION_NAME_POINTER = b"\xc0\x0c"  # a compression pointer to the question's name


Record = tuple[int, bytes]  # type, data


class DnsQuery:
    """Holds a parsed query. `name` is lowercase without a trailing dot, `question` is raw, and `limit` caps UDP responses."""

    __slots__ = ("edns", "flags", "id", "kind", "limit", "name", "question")

    def __init__(
        self, id: int, flags: int, name: str, kind: int, question: bytes, limit: int = UDP_LIMIT, edns: bool = False
    ) -> None:
        self.id, self.flags, self.name, self.kind = id, flags, name, kind
        self.question, self.limit, self.edns = question, limit, edns


class MalformedDnsQuery(Exception):
    """Signals an invalid query. `response` is the error response to send, or empty if the query must be dropped."""

    def __init__(self, response: bytes) -> None:
        super().__init__("malformed DNS query")
        self.response = response


def parse_dns_query(data: bytes) -> DnsQuery:
    """Parse a DNS query. Raises MalformedDnsQuery."""
    if len(data) < _HEADER.size:
        raise MalformedDnsQuery(b"")
    id, flags, questions, answers, authorities, additional = _HEADER.unpack_from(data)
    if flags & 0x8000:
        raise MalformedDnsQuery(b"")  # replying to a response could cause an endless loop
    if flags & 0x7800:
        raise MalformedDnsQuery(_error_response(id, flags, NOTIMP))
    if questions != 1 or answers or authorities:
        raise MalformedDnsQuery(_error_response(id, flags, FORMERR))
    try:
        name, end = _parse_name(data, _HEADER.size)
        kind, class_ = _QUESTION.unpack_from(data, end)
    except (IndexError, struct.error, ValueError):
        raise MalformedDnsQuery(_error_response(id, flags, FORMERR)) from None
    end += _QUESTION.size
    if class_ not in (1, 255):
        raise MalformedDnsQuery(_error_response(id, flags, NOTIMP))
    limit = _edns_limit(data, end) if additional else 0
    return DnsQuery(id, flags, name, kind, data[_HEADER.size : end], max(limit, UDP_LIMIT), bool(limit))


def build_dns_response(
    query: DnsQuery,
    records: Sequence[Record],
    *,
    ttl: int,
    rcode: int = NOERROR,
    udp: bool,
    extra: Sequence[tuple[str, Record]] = (),
) -> bytes:
    """Build an authoritative response. `records` belong to the queried name, and `extra` holds additional (name, record) pairs.

    Records that do not fit are omitted. If any of `records` is omitted, the TC flag is set. A client that cannot retry over TCP can
    still use the records that fit.
    """
    tail = b"\0" + _RECORD.pack(OPT, _EDNS_LIMIT, 0, 0) if query.edns else b""
    space = (query.limit if udp else 65535) - _HEADER.size - len(query.question) - len(tail)
    body, count = _take_fitting([_encode_record(_QUESTION_NAME_POINTER, record, ttl) for record in records], space)
    additional, extra_count = _take_fitting(
        [_encode_record(encode_dns_name(name), record, ttl) for name, record in extra], space - len(body)
    )
    flags = 0x8480 | (query.flags & 0x0110) | rcode | (0x0200 if count < len(records) else 0)
    head = _HEADER.pack(query.id, flags, 1, count, 0, extra_count + int(query.edns))
    return head + query.question + body + additional + tail


def _encode_record(name: bytes, record: Record, ttl: int) -> bytes:
    kind, data = record
    return name + _RECORD.pack(kind, 1, ttl, len(data)) + data


def _take_fitting(records: Sequence[bytes], size: int) -> tuple[bytes, int]:
    """Return the leading records that fit in `size` bytes, concatenated, and their count."""
    total, count = 0, 0
    for record in records:
        total += len(record)
        if total > size:
            break
        count += 1
    return b"".join(records[:count]), count


def dns_address_record(address: str) -> Record:
    if ":" in address:
        return AAAA, socket.inet_pton(socket.AF_INET6, address)
    return A, socket.inet_aton(address)


def ptr_record(name: str) -> Record:
    return PTR, encode_dns_name(name)


def srv_record(port: int, target: str) -> Record:
    return SRV, struct.pack(">HHH", 0, 0, port) + encode_dns_name(target)


def encode_dns_name(name: str) -> bytes:
    """Encode a name without compression, truncating it to the DNS length limits."""
    labels = [label.encode("utf-8", "replace")[:63] for label in name.split(".") if label]
    return b"".join(bytes((len(label),)) + label for label in labels)[:254] + b"\0"


def parse_reverse_dns_name(name: str) -> str | None:
    """Convert "2.0.17.172.in-addr.arpa" to "172.17.0.2". Return None if the name is not a reverse lookup."""
    labels = name.split(".")
    try:
        if labels[-2:] == ["in-addr", "arpa"] and len(labels) == 6:
            return socket.inet_ntop(socket.AF_INET, bytes(int(label) for label in reversed(labels[:4])))
        if labels[-2:] == ["ip6", "arpa"] and len(labels) == 34 and all(len(digit) == 1 for digit in labels[:32]):
            return socket.inet_ntop(socket.AF_INET6, bytes.fromhex("".join(reversed(labels[:32]))))
    except ValueError:
        return None
    return None


def is_response_to(query: bytes, response: bytes) -> bool:
    """Return whether `response` has the same ID and question as `query`. This rejects forged and late packets."""
    if len(response) < _HEADER.size or response[:2] != query[:2] or not response[2] & 0x80:
        return False
    if response[4:6] == b"\0\0":
        return True  # error responses may omit the question
    try:
        _, end = _parse_name(query, _HEADER.size)
        _, response_end = _parse_name(response, _HEADER.size)
    except (IndexError, ValueError):
        return False
    return query[_HEADER.size : end + 4].lower() == response[_HEADER.size : response_end + 4].lower()


def rcode(response: bytes) -> int:
    return response[3] & 0x0F


def _parse_name(data: bytes, offset: int) -> tuple[str, int]:
    """Parse an uncompressed name and return it with its end offset. Raises ValueError or IndexError."""
    labels, start = [], offset
    while length := data[offset]:
        if length > 63 or offset + length >= len(data) or offset + length - start > 253:
            raise ValueError("bad label")
        labels.append(data[offset + 1 : offset + 1 + length])
        offset += 1 + length
    # Escape dots, so that one label is not mistaken for two.
    return ".".join(label.decode("latin-1").lower().replace(".", "\\.") for label in labels), offset + 1


def _edns_limit(data: bytes, offset: int) -> int:
    """Return the UDP size from the OPT record that directly follows the question, or 0 if there is none."""
    try:
        root, (kind, size, _, _) = data[offset], _RECORD.unpack_from(data, offset + 1)
    except (IndexError, struct.error):
        return 0
    return min(max(size, UDP_LIMIT), 4096) if root == 0 and kind == OPT else 0


def _error_response(id: int, flags: int, rcode: int) -> bytes:
    return _HEADER.pack(id, 0x8080 | (flags & 0x7900) | rcode, 0, 0, 0, 0)
