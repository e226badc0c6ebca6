"""Computes the proxy's capacity, and renders the rules that keep one route from using all of it. It performs no I/O.

1. A busy route must leave a reserve free: a tenth of what it holds. One route thus gets 91% of the capacity, two get 48% each, and
   the rest remains for the others. A lone route leaves a hundredth, so that the proxy can still accept and refuse requests.
2. A route holds its open requests, including WebSockets and HTTP/2 streams, and those that remain in replaced processes. The latter
   count only against that route, because each process has its own descriptors.
3. A request beyond the share gets status 503. A TLS passthrough connection is closed.
4. An idle connection belongs to no route, so a nearly full proxy closes HTTP/1 connections after their response. HAProxy cannot do
   that for HTTP/2, so it aborts a refused client's connection once half of the reserve is used.
5. An open request takes two entries of the kernel's connection tracking table. A full table blocks every new connection of the
   node, so a route gets the same share of it.

HAProxy applies these rules itself. worker/proxy/load.py supplies their changing inputs in a map.
"""

from __future__ import annotations

import resource
from collections.abc import Iterator, Mapping

from worker.proxy.layout import SHARES_MAP
from worker.proxy.log_records import AT_SHARE_STATE

DESCRIPTORS_PER_CONNECTION = 2
SHARED_RATIO = 10  # of what a route holds to its reserve
LONE_RATIO = 100
GUARANTEED_REQUESTS = 10  # a route with at most this many is never refused
_RATIO_KEY = ".ratio"  # no backend of a route starts with a dot
_TRACKABLE_KEY = ".trackable"
_TRACKING_ENTRIES_PER_REQUEST = 2
_CAPACITY = '"${CONNECTIONS}"'  # worker/proxy/process.py sets this variable
_SPARE_DESCRIPTORS = 400  # for listeners, threads and the runtime API
_MIN_CAPACITY = 100
# A small server gets as many idle connections as fit into its memory. Further memory is budgeted for busy TLS connections, which
# need four times as much, and half of it is left to the tasks.
_BASE_MEMORY = 768 << 20
_BASE_MEMORY_PER_CONNECTION = 32 << 10
_FURTHER_MEMORY_PER_CONNECTION = 256 << 10


def compute_capacity(memory: int, descriptor_limit: int) -> int:
    """Return the number of client connections that the proxy accepts on a node with `memory` bytes."""
    base_memory = min(memory, _BASE_MEMORY)
    capacity = base_memory // _BASE_MEMORY_PER_CONNECTION + (memory - base_memory) // _FURTHER_MEMORY_PER_CONNECTION
    if descriptor_limit != resource.RLIM_INFINITY:
        capacity = min(capacity, (descriptor_limit - _SPARE_DESCRIPTORS) // DESCRIPTORS_PER_CONNECTION)
    return max(_MIN_CAPACITY, capacity)


def count_trackable_requests(conntrack_limit: int | None) -> int | None:
    return conntrack_limit // _TRACKING_ENTRIES_PER_REQUEST if conntrack_limit else None


def build_shares_map(ratio: int, trackable: int | None, replaced: Mapping[str, int]) -> dict[str, int]:
    """Return the map's entries. Each backend is charged with its requests in replaced processes, and with their reserve."""
    entries = {backend: requests + requests // ratio for backend, requests in replaced.items()}
    entries[_RATIO_KEY] = ratio
    if trackable:
        entries[_TRACKABLE_KEY] = trackable
    return entries


def count_free_rules(directive: str, *, has_sni_frontend: bool) -> Iterator[str]:
    """Yield a frontend's rules that count the free connections. One that passes through both frontends takes two."""
    yield f"  {directive} set-var(txn.free) fe_conn(web),neg,add({_CAPACITY})"
    if has_sni_frontend:
        yield f"  {directive} set-var(txn.free) fe_conn(names),neg,add(txn.free)"


def keep_alive_rule() -> str:
    is_nearly_full = f"{{ var(txn.free),mul({SHARED_RATIO}) -m int lt {_CAPACITY} }}"
    return f"  http-after-response set-header Connection close if {is_nearly_full} {{ status ge 200 }}"


def http_share_rules(backend: str) -> Iterator[str]:
    yield from _share_rules("http-request", backend)
    yield f"  acl is_at_share be_conn({backend}),add(txn.needed) gt {_CAPACITY}"  # streams that share connections

    is_reserve_half_used = "{ var(txn.free),mul(2),sub(txn.reserve) -m int lt 0 }"
    yield f"  http-request set-var(txn.termination) str({AT_SHARE_STATE}) if is_busy_route is_at_share"
    yield f"  http-request reject if is_busy_route is_at_share {{ fc_http_major 2 }} {is_reserve_half_used}"
    yield "  http-request deny deny_status 503 if is_busy_route is_at_share"


def tcp_share_rules(backend: str) -> Iterator[str]:
    yield from count_free_rules("tcp-request content", has_sni_frontend=True)
    yield from _share_rules("tcp-request content", backend)
    yield "  tcp-request content reject if is_busy_route is_at_share"


def _share_rules(directive: str, backend: str) -> Iterator[str]:
    replaced = f"str({backend}),map_str_int({SHARES_MAP},0)"
    yield f"  acl is_busy_route be_conn({backend}) gt {GUARANTEED_REQUESTS}"
    yield f"  {directive} set-var(txn.ratio) str({_RATIO_KEY}),map_str_int({SHARES_MAP}) if is_busy_route"
    yield f"  {directive} set-var(txn.reserve) be_conn({backend}),div(txn.ratio) if is_busy_route"
    yield f"  {directive} set-var(txn.needed) {replaced},add(txn.reserve) if is_busy_route"
    yield f"  {directive} set-var(txn.trackable) str({_TRACKABLE_KEY}),map_str_int({SHARES_MAP}) if is_busy_route"
    yield "  acl is_at_share var(txn.free),sub(txn.needed) -m int lt 0"
    yield f"  acl is_at_share be_conn({backend}),add(txn.needed),sub(txn.trackable) gt 0"
