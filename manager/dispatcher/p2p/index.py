"""Indexes which nodes have or are downloading each blob, and chooses the source of each download. There is no I/O and no clock.

If no node has a blob, the first requester fetches it from the upstream registry. Each later node gets the most recent downloader as
its parent and streams from it while the data is still arriving, which forms a chain. A node keeps its position while it downloads, and
only earlier nodes can be its parent, so no failure can create a cycle. A chain branches every SEGMENT_LENGTH nodes to limit its depth.

Idle nodes that have the complete blob are preferred as parents. If such a parent has just deleted the blob and requests it again, it
is never directed to one of its own descendants.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator

import msgspec
from msgspec.structs import astuple

from common.protocol.wire import IncomingBlob

SEGMENT_LENGTH = 32  # nodes in a chain before a new branch starts
MAX_HOLDERS_PER_BLOB = 64
MAX_BLOBS = 1_000_000  # the least recently used are evicted
DOWNLOAD_REPORT_TIMEOUT = 30.0  # seconds without a report before a download is considered dead
MAX_CHAIN_SCAN = 64  # nodes examined per request


class BlobSourceChoice(msgspec.Struct, frozen=True):
    """Identifies where to fetch a blob: from the peer `node`, or from the `upstream` registry. If neither is set, there is no source."""

    node: str = ""
    upstream: bool = False


class _ChainLink:
    """A downloading node's position in a chain, which is a doubly linked list."""

    __slots__ = ("last_seen", "next", "node", "parent", "position", "previous", "public")

    def __init__(self, node: str, position: int, previous: _ChainLink | None) -> None:
        self.node = node
        self.position = position
        self.previous = previous
        self.next: _ChainLink | None = None
        self.parent = ""
        self.public = False
        self.last_seen = 0.0


class _BlobEntry:
    """Tracks one blob. `holders` have all of it (node ID → whether it is public), and `receivers` are downloading it."""

    __slots__ = ("by_position", "children", "count", "holders", "last", "receivers")

    def __init__(self) -> None:
        self.holders: dict[str, bool] = {}
        self.receivers: dict[str, _ChainLink] = {}
        self.by_position: dict[int, _ChainLink] = {}
        self.last: _ChainLink | None = None
        self.count = 0
        self.children: Counter[str] = Counter()

    @property
    def is_empty(self) -> bool:
        return not self.holders and not self.receivers

    def add_receiver(self, node: str) -> _ChainLink:
        receiver = _ChainLink(node, self.count, self.last)
        if self.last is not None:
            self.last.next = receiver
        self.last = self.receivers[node] = self.by_position[self.count] = receiver
        self.count += 1
        return receiver

    def remove_receiver(self, node: str) -> None:
        receiver = self.receivers.pop(node, None)
        if receiver is None:
            return
        del self.by_position[receiver.position]
        self.detach_from_parent(receiver)
        if receiver.previous is not None:
            receiver.previous.next = receiver.next
        if receiver.next is not None:
            receiver.next.previous = receiver.previous
        else:
            self.last = receiver.previous
        if not self.receivers:
            self.count = 0

    def is_descendant(self, node: str, other: str) -> bool:
        """Return whether `node` downloads from `other`, directly or transitively."""
        while self.children[other] and (receiver := self.receivers.get(node)) is not None:
            if (node := receiver.parent) == other:
                return True
        return False

    def set_parent(self, receiver: _ChainLink, parent: str) -> None:
        receiver.parent = parent
        self.children[parent] += 1

    def detach_children(self, parent: str) -> None:
        for receiver in self.receivers.values() if self.children[parent] else ():
            if receiver.parent == parent:
                self.detach_from_parent(receiver)

    def detach_from_parent(self, receiver: _ChainLink) -> None:
        if receiver.parent:
            self.children[receiver.parent] -= 1
            if self.children[receiver.parent] <= 0:
                del self.children[receiver.parent]
            receiver.parent = ""


class BlobLocationIndex:
    """Tracks blob locations. Digests are raw bytes, and `now` is in seconds on any one clock."""

    def __init__(self, is_alive: Callable[[str], bool]) -> None:
        self._is_alive = is_alive
        self._blobs: dict[bytes, _BlobEntry] = {}

    def __len__(self) -> int:
        return len(self._blobs)

    def __contains__(self, digest: bytes) -> bool:
        return digest in self._blobs

    def clear(self) -> None:
        self._blobs.clear()

    def holders(self, digest: bytes) -> list[str]:
        """Return the live nodes that have the complete blob, most recently reported first."""
        blob = self._blobs.get(digest)
        return [node for node in reversed(blob.holders) if self._is_alive(node)] if blob else []

    def add_holder(self, node: str, digest: bytes, *, public: bool) -> None:
        blob = self._touch(digest)
        blob.remove_receiver(node)
        blob.holders.pop(node, None)
        blob.holders[node] = public
        if len(blob.holders) > MAX_HOLDERS_PER_BLOB:
            evicted = next((other for other in blob.holders if not self._is_alive(other)), next(iter(blob.holders)))
            del blob.holders[evicted]

    def remove_holder(self, node: str, digest: bytes) -> None:
        """Record that the node neither has nor is downloading the blob."""
        if (blob := self._blobs.get(digest)) is not None:
            blob.remove_receiver(node)
            blob.holders.pop(node, None)
            self._drop_if_empty(digest, blob)

    def record_downloads(self, node: str, downloads: Iterable[IncomingBlob], now: float) -> None:
        """Record that the node is still downloading these blobs.

        A download may be unknown because a previous leader directed it. If its source is the upstream, it is added to the chain.
        Otherwise its position is unknown, so it is ignored until the node requests a source.
        """
        for digest, public, upstream in map(astuple, downloads):
            blob = self._blobs.get(digest) or _BlobEntry()
            receiver = blob.receivers.get(node)
            if receiver is None and upstream and node not in blob.holders:
                receiver = self._touch(digest).add_receiver(node)
                receiver.public = public
            if receiver is not None:
                receiver.last_seen = now

    def choose_source(
        self,
        node: str,
        digest: bytes,
        now: float,
        *,
        proved: bool = False,
        public: bool = False,
        avoid: Collection[str] = (),
        upstream: bool = True,
        joins: bool = True,
    ) -> BlobSourceChoice:
        """Choose the source from which `node` should fetch the blob.

        `proved` means that the node may access private blobs. `public` means that its download may be served to any node. `avoid`
        lists the peers from which a fetch has failed, and `upstream` is False if the upstream has failed too. With `joins`, the node
        is recorded as downloading the blob.
        """
        blob = self._touch(digest)
        blob.holders.pop(node, None)
        receiver = blob.receivers.get(node)
        if receiver is not None:
            if not upstream and not receiver.parent:  # its upstream fetch failed, and it has disconnected its children
                blob.detach_children(node)
            blob.detach_from_parent(receiver)
            if not upstream:  # other nodes may reach the upstream and must not wait for this one
                blob.remove_receiver(node)
                receiver = None
        parent = self._choose_parent(blob, receiver, node, now, proved, avoid)
        if joins and (parent or upstream):
            receiver = receiver or blob.add_receiver(node)
            receiver.last_seen, receiver.public = now, public
            if parent:
                blob.set_parent(receiver, parent)
        self._drop_if_empty(digest, blob)
        return BlobSourceChoice(node=parent) if parent else BlobSourceChoice(upstream=upstream)

    def _choose_parent(
        self, blob: _BlobEntry, receiver: _ChainLink | None, node: str, now: float, proved: bool, avoid: Collection[str]
    ) -> str:
        def is_eligible(other: str, public: bool) -> bool:
            return other != node and other not in avoid and (public or proved) and self._is_alive(other)

        holders = [other for other, public in blob.holders.items() if is_eligible(other, public)]
        best = min(holders, key=lambda other: blob.children[other], default="")
        if best and not blob.children[best]:
            return best
        for link in self._parent_candidates(blob, receiver, now):
            if is_eligible(link.node, link.public) and not blob.is_descendant(link.node, node):
                load = blob.children[link.node]
                return best if best and blob.children[best] < load else link.node
        return best

    def _parent_candidates(self, blob: _BlobEntry, receiver: _ChainLink | None, now: float) -> Iterator[_ChainLink]:
        """Yield the downloaders that could be the node's parent, best first. Stale and dead ones are removed from the chain."""
        number = receiver.position if receiver else blob.count
        if (
            number
            and number % SEGMENT_LENGTH == 0
            and (branch := blob.by_position.get(number // SEGMENT_LENGTH - 1)) is not None
        ):
            yield branch
        other = receiver.previous if receiver else blob.last
        for _ in range(MAX_CHAIN_SCAN):
            if other is None:
                return
            previous = other.previous
            if now - other.last_seen > DOWNLOAD_REPORT_TIMEOUT or not self._is_alive(other.node):
                blob.remove_receiver(other.node)
            else:
                yield other
            other = previous

    def _touch(self, digest: bytes) -> _BlobEntry:
        """Return the blob's entry, creating it if necessary, and mark it as most recently used."""
        blob = self._blobs.pop(digest, None) or _BlobEntry()
        self._blobs[digest] = blob
        if len(self._blobs) > MAX_BLOBS:
            del self._blobs[next(iter(self._blobs))]
        return blob

    def _drop_if_empty(self, digest: bytes, blob: _BlobEntry) -> None:
        if blob.is_empty:
            self._blobs.pop(digest, None)
