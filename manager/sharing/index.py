"""Which nodes hold or receive which blobs, and whom the next one gets a blob from. Pure: no clock, no network.

A blob that nobody has is fetched from the upstream by the first node that asks; each later one gets the newest of those that
receive it as its parent, and streams from it while it still arrives: a chain. A node keeps its place in the chain as long as
it receives, and only nodes before it can be its parents, so there are no circles, whoever dies. Nodes that have all of it
are taken first where nobody fetches from them. One of these may have just removed it and ask for it itself: it is not sent to those that
were sent to it. A chain branches after SEGMENT nodes, so that it does not grow too long.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator

import msgspec
from msgspec.structs import astuple

from common.wire import IncomingBlob

SEGMENT_LENGTH = 32  # nodes of a chain, one behind the other, before a new branch begins
MAX_HOLDERS_PER_BLOB = 64  # nodes that are remembered as holding one blob
MAX_BLOBS = 1_000_000  # blobs that are known; those that were not asked or told of for the longest time go first
DOWNLOAD_REPORT_TIMEOUT = 30.0  # seconds after which a node that does not say so any more is not receiving
MAX_CHAIN_SCAN = 64  # nodes of the chain that are looked at for one question


class SourceChoice(msgspec.Struct, frozen=True):
    """`node`: the parent; `upstream`: fetch it from there; neither: nobody has it, and the upstream is no choice."""

    node: str = ""
    upstream: bool = False


class _ChainLink:
    """A node's place in a chain."""

    __slots__ = ("after", "before", "node", "number", "parent", "public", "seen")

    def __init__(self, node: str, number: int, before: _ChainLink | None) -> None:
        self.node = node
        self.number = number
        self.before = before
        self.after: _ChainLink | None = None
        self.parent = ""
        self.public = False
        self.seen = 0.0


class _BlobEntry:
    """One blob: `holders` have all of it (node → whether anybody may have it), `receivers` some of it."""

    __slots__ = ("children", "count", "holders", "last", "numbers", "receivers")

    def __init__(self) -> None:
        self.holders: dict[str, bool] = {}
        self.receivers: dict[str, _ChainLink] = {}
        self.numbers: dict[int, _ChainLink] = {}
        self.last: _ChainLink | None = None
        self.count = 0
        self.children: Counter[str] = Counter()

    @property
    def is_empty(self) -> bool:
        return not self.holders and not self.receivers

    def add_receiver(self, node: str) -> _ChainLink:
        receiver = _ChainLink(node, self.count, self.last)
        if self.last is not None:
            self.last.after = receiver
        self.last = self.receivers[node] = self.numbers[self.count] = receiver
        self.count += 1
        return receiver

    def remove_receiver(self, node: str) -> None:
        receiver = self.receivers.pop(node, None)
        if receiver is None:
            return
        del self.numbers[receiver.number]
        self.detach_from_parent(receiver)
        if receiver.before is not None:
            receiver.before.after = receiver.after
        if receiver.after is not None:
            receiver.after.before = receiver.before
        else:
            self.last = receiver.before
        if not self.receivers:
            self.count = 0

    def is_descendant(self, node: str, other: str) -> bool:
        """Whether `node` waits for `other`, at once or through more nodes."""
        while self.children[other] and (receiver := self.receivers.get(node)) is not None:
            if (node := receiver.parent) == other:
                return True
        return False

    def set_parent(self, receiver: _ChainLink, parent: str) -> None:
        receiver.parent = parent
        self.children[parent] += 1

    def detach_children(self, parent: str) -> None:
        """Nobody fetches from it any more."""
        for receiver in self.receivers.values() if self.children[parent] else ():
            if receiver.parent == parent:
                self.detach_from_parent(receiver)

    def detach_from_parent(self, receiver: _ChainLink) -> None:
        """It fetches from its parent no more."""
        if receiver.parent:
            self.children[receiver.parent] -= 1
            if self.children[receiver.parent] <= 0:
                del self.children[receiver.parent]
            receiver.parent = ""


class BlobIndex:
    """`lives` says whether a node can be fetched from at all. Digests are raw bytes; `now` in seconds of any one clock."""

    def __init__(self, lives: Callable[[str], bool]) -> None:
        self._is_alive = lives
        self._blobs: dict[bytes, _BlobEntry] = {}

    def __len__(self) -> int:
        return len(self._blobs)

    def __contains__(self, digest: bytes) -> bool:
        return digest in self._blobs

    def clear(self) -> None:
        self._blobs.clear()

    def holders(self, digest: bytes) -> list[str]:
        """The nodes that hold all of a blob and live, those first that were told last."""
        blob = self._blobs.get(digest)
        return [node for node in reversed(blob.holders) if self._is_alive(node)] if blob else []

    def add_holder(self, node: str, digest: bytes, *, public: bool) -> None:
        """The node holds all of the blob."""
        blob = self._touch(digest)
        blob.remove_receiver(node)
        blob.holders.pop(node, None)
        blob.holders[node] = public
        if len(blob.holders) > MAX_HOLDERS_PER_BLOB:
            gone = next((other for other in blob.holders if not self._is_alive(other)), next(iter(blob.holders)))
            del blob.holders[gone]

    def remove_holder(self, node: str, digest: bytes) -> None:
        """The node neither holds nor receives the blob any more."""
        if (blob := self._blobs.get(digest)) is not None:
            blob.remove_receiver(node)
            blob.holders.pop(node, None)
            self._drop_if_empty(digest, blob)

    def record_downloads(self, node: str, arriving: Iterable[IncomingBlob], now: float) -> None:
        """The node goes on receiving these. What it has from an upstream may be news: another leader sent it there.

        Others keep out until they ask: who is before them is not known.
        """
        for digest, public, upstream in map(astuple, arriving):
            blob = self._blobs.get(digest) or _BlobEntry()
            receiver = blob.receivers.get(node)
            if receiver is None and upstream and node not in blob.holders:
                receiver = self._touch(digest).add_receiver(node)
                receiver.public = public
            if receiver is not None:
                receiver.seen = now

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
    ) -> SourceChoice:
        """From whom `node` is to get the blob.

        `proved`: it may have private ones; `public`: it receives it as one that anybody may have. `avoid`: nodes that failed
        it. Without `upstream` that failed it too. With `joins` it counts as receiving it from now on.
        """
        blob = self._touch(digest)
        blob.holders.pop(node, None)
        receiver = blob.receivers.get(node)
        if receiver is not None:
            if not upstream and not receiver.parent:  # it has just failed there, and has sent its followers away
                blob.detach_children(node)
            blob.detach_from_parent(receiver)
            if not upstream:  # others may reach it: they must not wait for this one
                blob.remove_receiver(node)
                receiver = None
        parent = self._choose_parent(blob, receiver, node, now, proved, avoid)
        if joins and (parent or upstream):
            receiver = receiver or blob.add_receiver(node)
            receiver.seen, receiver.public = now, public
            if parent:
                blob.set_parent(receiver, parent)
        self._drop_if_empty(digest, blob)
        return SourceChoice(node=parent) if parent else SourceChoice(upstream=upstream)

    def _choose_parent(
        self, blob: _BlobEntry, receiver: _ChainLink | None, node: str, now: float, proved: bool, avoid: Collection[str]
    ) -> str:
        def is_eligible(other: str, public: bool) -> bool:
            return other != node and other not in avoid and (public or proved) and self._is_alive(other)

        holders = [other for other, public in blob.holders.items() if is_eligible(other, public)]
        best = min(holders, key=lambda other: blob.children[other], default="")
        if best and not blob.children[best]:
            return best
        for before in self._parent_candidates(blob, receiver, now):
            if is_eligible(before.node, before.public) and not blob.is_descendant(before.node, node):
                busy = blob.children[before.node]
                return best if best and blob.children[best] < busy else before.node
        return best

    def _parent_candidates(self, blob: _BlobEntry, receiver: _ChainLink | None, now: float) -> Iterator[_ChainLink]:
        """Whom a node may follow, best first; who fell silent loses its place."""
        number = receiver.number if receiver else blob.count
        if (
            number
            and number % SEGMENT_LENGTH == 0
            and (branch := blob.numbers.get(number // SEGMENT_LENGTH - 1)) is not None
        ):
            yield branch
        other = receiver.before if receiver else blob.last
        for _ in range(MAX_CHAIN_SCAN):
            if other is None:
                return
            before = other.before
            if now - other.seen > DOWNLOAD_REPORT_TIMEOUT or not self._is_alive(other.node):
                blob.remove_receiver(other.node)
            else:
                yield other
            other = before

    def _touch(self, digest: bytes) -> _BlobEntry:
        """The blob, as the one that was of interest last."""
        blob = self._blobs.pop(digest, None) or _BlobEntry()
        self._blobs[digest] = blob
        if len(self._blobs) > MAX_BLOBS:
            del self._blobs[next(iter(self._blobs))]
        return blob

    def _drop_if_empty(self, digest: bytes, blob: _BlobEntry) -> None:
        if blob.is_empty:
            self._blobs.pop(digest, None)
