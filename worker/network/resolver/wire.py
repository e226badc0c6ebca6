"""DNS messages by hand (RFC 1035, RFC 6891): reading a query, writing an answer. Pure, and safe against any bytes.

Only what an embedded resolver needs: one question in, address or name records out. Everything else is passed on unread.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Sequence

A, PTR, AAAA, SRV, OPT, ANY = 1, 12, 28, 33, 41, 255
NOERROR, FORMERR, SERVFAIL, NXDOMAIN, NOTIMP, REFUSED = 0, 1, 2, 3, 4, 5
UDP_LIMIT = 512  # bytes, where the client names no other
_EDNS_LIMIT = 1232
_HEADER = struct.Struct(">6H")
_QUESTION = struct.Struct(">HH")
_RECORD = struct.Struct(">HHIH")
_QUESTION_NAME_POINTER = b"\xc0\x0c"  # a compression pointer to the question's name


Record = tuple[int, bytes]  # type, data


class Query:
    """A question: `name` in lower case without the last dot; `question` as it came; `limit` for answers by UDP."""

    __slots__ = ("edns", "flags", "id", "kind", "limit", "name", "question")

    def __init__(
        self, id: int, flags: int, name: str, kind: int, question: bytes, limit: int = UDP_LIMIT, edns: bool = False
    ) -> None:
        self.id, self.flags, self.name, self.kind = id, flags, name, kind
        self.question, self.limit, self.edns = question, limit, edns


class MalformedQuery(Exception):
    """Not a query that can be answered by more than `answer` (empty: by nothing)."""

    def __init__(self, answer: bytes) -> None:
        super().__init__("malformed DNS query")
        self.response = answer


def parse_query(data: bytes) -> Query:
    """Raises Malformed."""
    if len(data) < _HEADER.size:
        raise MalformedQuery(b"")
    id, flags, questions, answers, authorities, additional = _HEADER.unpack_from(data)
    if flags & 0x8000:
        raise MalformedQuery(b"")  # an answer: answering it could go on for ever
    if flags & 0x7800:
        raise MalformedQuery(_error_response(id, flags, NOTIMP))
    if questions != 1 or answers or authorities:
        raise MalformedQuery(_error_response(id, flags, FORMERR))
    try:
        name, end = _parse_name(data, _HEADER.size)
        kind, class_ = _QUESTION.unpack_from(data, end)
    except (IndexError, struct.error, ValueError):
        raise MalformedQuery(_error_response(id, flags, FORMERR)) from None
    end += _QUESTION.size
    if class_ not in (1, 255):
        raise MalformedQuery(_error_response(id, flags, NOTIMP))
    limit = _edns_limit(data, end) if additional else 0
    return Query(id, flags, name, kind, data[_HEADER.size : end], max(limit, UDP_LIMIT), bool(limit))


def build_response(
    query: Query,
    records: Sequence[Record],
    *,
    ttl: int,
    rcode: int = NOERROR,
    udp: bool,
    extra: Sequence[tuple[str, Record]] = (),
) -> bytes:
    """An authoritative answer. `records` are about the question's name, `extra` (name, record) about others, as far as they fit.

    What does not fit a datagram is left out and marked so: a client without TCP makes do with the rest.
    """
    tail = b"\0" + _RECORD.pack(OPT, _EDNS_LIMIT, 0, 0) if query.edns else b""
    left = (query.limit if udp else 65535) - _HEADER.size - len(query.question) - len(tail)
    body, count = _take_fitting([_encode_record(_QUESTION_NAME_POINTER, record, ttl) for record in records], left)
    more, added = _take_fitting(
        [_encode_record(encode_name(name), record, ttl) for name, record in extra], left - len(body)
    )
    flags = 0x8480 | (query.flags & 0x0110) | rcode | (0x0200 if count < len(records) else 0)
    head = _HEADER.pack(query.id, flags, 1, count, 0, added + int(query.edns))
    return head + query.question + body + more + tail


def _encode_record(name: bytes, record: Record, ttl: int) -> bytes:
    kind, data = record
    return name + _RECORD.pack(kind, 1, ttl, len(data)) + data


def _take_fitting(records: Sequence[bytes], size: int) -> tuple[bytes, int]:
    """The first of them that fit, and how many they are."""
    taken, count = 0, 0
    for record in records:
        taken += len(record)
        if taken > size:
            break
        count += 1
    return b"".join(records[:count]), count


def address_record(address: str) -> Record:
    if ":" in address:
        return AAAA, socket.inet_pton(socket.AF_INET6, address)
    return A, socket.inet_aton(address)


def ptr_record(name: str) -> Record:
    return PTR, encode_name(name)


def srv_record(port: int, target: str) -> Record:
    return SRV, struct.pack(">HHH", 0, 0, port) + encode_name(target)


def encode_name(name: str) -> bytes:
    """A name uncompressed. Those that do not fit DNS are cut to what fits."""
    labels = [label.encode("utf-8", "replace")[:63] for label in name.split(".") if label]
    return b"".join(bytes((len(label),)) + label for label in labels)[:254] + b"\0"


def parse_reverse_name(name: str) -> str | None:
    """ "2.0.17.172.in-addr.arpa" → "172.17.0.2"; None for every other name."""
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
    """True where `response` answers `query`: same id, same question. Guards against forged and late packets."""
    if len(response) < _HEADER.size or response[:2] != query[:2] or not response[2] & 0x80:
        return False
    if response[4:6] == b"\0\0":
        return True  # errors may come without the question
    try:
        _, end = _parse_name(query, _HEADER.size)
        _, other = _parse_name(response, _HEADER.size)
    except (IndexError, ValueError):
        return False
    return query[_HEADER.size : end + 4].lower() == response[_HEADER.size : other + 4].lower()


def rcode(response: bytes) -> int:
    return response[3] & 0x0F


def _parse_name(data: bytes, offset: int) -> tuple[str, int]:
    """A name without compression, and where it ends. Raises ValueError, IndexError."""
    labels, start = [], offset
    while length := data[offset]:
        if length > 63 or offset + length >= len(data) or offset + length - start > 253:
            raise ValueError("bad label")
        labels.append(data[offset + 1 : offset + 1 + length])
        offset += 1 + length
    # A dot inside a label must not read as two labels.
    return ".".join(label.decode("latin-1").lower().replace(".", "\\.") for label in labels), offset + 1


def _edns_limit(data: bytes, offset: int) -> int:
    """The answer size of an OPT record right behind the question, 0 where there is none."""
    try:
        root, (kind, size, _, _) = data[offset], _RECORD.unpack_from(data, offset + 1)
    except (IndexError, struct.error):
        return 0
    return min(max(size, UDP_LIMIT), 4096) if root == 0 and kind == OPT else 0


def _error_response(id: int, flags: int, rcode: int) -> bytes:
    return _HEADER.pack(id, 0x8080 | (flags & 0x7900) | rcode, 0, 0, 0, 0)
