"""Uploads a file tree, with only the content that the daemon lacks (common/protocol/content_transfer.py)."""

from __future__ import annotations

import base64
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import chain
from typing import TYPE_CHECKING, Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.api.response import DaemonResponse
from common.fs.file_tree import LocalTree, TreeEntry
from common.protocol.content_transfer import (
    END_RECORD,
    MISSING_CONTENT_PATH,
    PREFIX_SIZE,
    RECOVER_CONTENT_PATH,
    SIZE_MODULUS,
    SIZED_PREFIX,
    compress_chunks,
    encode_tree_entry,
    is_bit_set,
)
from common.protocol.context_transfer import encode_transfer_record

if TYPE_CHECKING:
    from common.responses.project_files import MissingContentJson

ProgressDisplay = Callable[[Iterable[bytes], int], Iterable[bytes]]  # passes on chunks of the given total size
_MIN_RECOVERED_SIZE = 256 << 10  # bytes; less is sent sooner than an image is searched


@dataclass(eq=False)
class ContentUpload:
    """Sends one version of the tree `name`. Only an admin's build can have an empty `stack`.

    The daemon can take content from `image`, which was made from an earlier version, and from the stages of the service `stages`.
    """

    client: DaemonClient
    stack: str
    name: str
    tree: LocalTree
    show_progress: ProgressDisplay | None = None
    image: str = ""
    stages: str = ""

    def post(
        self,
        path: str,
        missing: Sequence[TreeEntry],
        query: Mapping[str, Any],
        headers: Mapping[str, str] | None = None,
        preamble: bytes = b"",
    ) -> DaemonResponse:
        """Post the tree, with the content that `find_missing` has returned. Raises CliError and FileChanged."""

        def send(entries: Sequence[TreeEntry]) -> DaemonResponse:
            body = chain([preamble], compress_chunks(self._encode_transfer(entries)))
            return self.client.stream("POST", path, query={**query, **self._scope}, body=body, headers=headers)

        try:
            return send(missing)
        except ApiError as error:
            if error.status != 409:
                raise
        return send(self._contents)  # a prune or a concurrent upload changed the store

    def find_missing(self) -> list[TreeEntry]:
        """Return the content that the daemon lacks. Raises CliError."""
        prefixes = b"".join(entry.digest[:PREFIX_SIZE] for entry in self._contents)
        missing = self._query_missing(MISSING_CONTENT_PATH, self._scope, prefixes, self._contents)
        if not self.image or sum(entry.size for entry in missing) < _MIN_RECOVERED_SIZE:
            return missing

        request = b"".join(SIZED_PREFIX.pack(entry.size % SIZE_MODULUS, entry.digest) for entry in missing)
        query = {**self._scope, "image": self.image, "stages": self.stages}
        try:
            return self._query_missing(RECOVER_CONTENT_PATH, query, request, missing)
        except ApiError:  # the image may have been lost with a node, and this upload replaces it
            return missing

    @property
    def _scope(self) -> dict[str, str]:
        return {"stack": self.stack, "tree": self.name.encode(errors="backslashreplace").decode()}

    @cached_property
    def _contents(self) -> list[TreeEntry]:
        return [*{entry.digest: entry for entry in self.tree.entries if entry.size}.values()]

    def _query_missing(
        self, path: str, query: dict[str, str], body: bytes, contents: Sequence[TreeEntry]
    ) -> list[TreeEntry]:
        with self.client.stream("POST", path, query=query, body=body) as response:
            found: MissingContentJson = response.json()
        bitmap = base64.b64decode(found["Missing"])
        return [entry for index, entry in enumerate(contents) if is_bit_set(bitmap, index)]

    def _encode_transfer(self, contents: Sequence[TreeEntry]) -> Iterator[bytes]:
        for entry in self.tree.entries:
            yield encode_transfer_record(encode_tree_entry(entry))
        yield END_RECORD

        chunks: Iterable[bytes] = self._encode_contents(contents)
        if self.show_progress:
            chunks = self.show_progress(chunks, sum(entry.size for entry in contents))
        yield from chunks
        yield END_RECORD

    def _encode_contents(self, contents: Sequence[TreeEntry]) -> Iterator[bytes]:
        for entry in contents:
            yield encode_transfer_record(entry.digest)
            yield from self.tree.read(entry)
