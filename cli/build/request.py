"""Sends a build request to the daemon and streams the builder's events back."""

from __future__ import annotations

import base64
import json
import os
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from socket import gethostname
from typing import Any, NamedTuple

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.api.response import DaemonResponse
from cli.build.context import open_build_context
from cli.build.context_tree import ContextTree, is_large_context, scan_contexts
from cli.build.named_contexts import NamedBuildContexts, open_named_contexts
from cli.build.ssh_agents import SshAgent, forward_ssh_agents
from cli.content_upload import ContentUpload, ProgressDisplay
from cli.credentials import CredentialStore, encode_auth_header
from common.fs.file_tree import FileChanged
from common.notation.fields import parse_csv_options
from common.protocol.content_transfer import BUILD_FROM_CONTENT_PATH
from common.protocol.context_transfer import encode_transfer_record

SECRETS_HEADER = "X-Shoal-Build-Secrets"  # a header keeps secrets out of URLs and files
_SECRET_FIELDS = ("id", "src", "source", "env", "type")
_MAX_SECRET_SIZE = 500 * 1024  # bytes, same limit as BuildKit


class BuildSources(NamedTuple):
    """Holds a build's inputs. `location` is the main context as typed. `contexts` maps names to additional contexts."""

    location: str
    dockerfile: str = ""
    inline_dockerfile: bytes | None = None
    secrets: Sequence[tuple[str, bytes]] = ()
    contexts: Mapping[str, str] = {}
    agents: Sequence[SshAgent] = ()


@dataclass(eq=False)
class ContextUpload:
    """Describes how to send a scanned context. `was_used` stays False if the build had to send an archive instead.

    `cache_image` is an earlier result of the same build.
    `stages` names the service if other managers should be able to reuse its stages.
    """

    tree: ContextTree
    name: str
    stack: str = ""
    cache_image: str = ""
    show_progress: ProgressDisplay | None = None
    stages: str = ""
    was_used: bool = False


@contextmanager
def stream_build(
    client: DaemonClient,
    query: Mapping[str, Any],
    sources: BuildSources,
    *,
    compress: bool = False,
    upload: ContextUpload | None = None,
) -> Iterator[Iterator[dict[str, Any]]]:
    """Start a build and yield its event stream. Raises CliError.

    `query` holds the POST /build parameters, except those derived from `sources`.
    """
    headers = {
        "X-Registry-Config": encode_auth_header(CredentialStore().get_all()),
        "X-Shoal-Events": "1",
        **build_secrets_header(sources.secrets),
    }
    with ExitStack() as stack:
        named = open_named_contexts(sources.contexts, stack)
        context = open_build_context(
            sources.location, sources.dockerfile, stack, sources.inline_dockerfile, named.directories
        )
        query = {**query, "dockerfile": context.dockerfile}
        if named.locations:
            query["contexts"] = json.dumps(named.locations)
        if sources.agents:
            query |= {"buildid": os.urandom(16).hex(), "ssh": [id for id, _ in sources.agents]}
            stack.enter_context(forward_ssh_agents(client, query["buildid"], sources.agents))

        directory = context.directory
        if upload is None and directory and not compress and is_large_context(directory):
            upload = ContextUpload(scan_contexts(directory, {}), f"{directory.root} on {gethostname()}")
        response = _start_from_content(client, upload, named, query, headers) if upload else None
        if response is None:
            body = _gzip_chunks(context.body) if compress else context.body
            response = client.stream(
                "POST", "/build", query=query, body=body, content_type="application/x-tar", headers=headers
            )
        yield stack.enter_context(response).iter_json()


def _start_from_content(
    client: DaemonClient,
    upload: ContextUpload,
    named: NamedBuildContexts,
    query: Mapping[str, Any],
    headers: Mapping[str, str],
) -> DaemonResponse | None:
    """Start the build with the content transfer, or return None if it needs an archive."""
    tree = upload.tree
    has_cloned_context = len(named.directories) > len(tree.locations)
    if has_cloned_context or tree.has_devices:
        return None

    query = {**query, "partial": tree.is_partial, "contexts": json.dumps(named.locations | tree.locations)}
    if upload.stages:
        query["stages"] = upload.stages
    if upload.cache_image:
        query["cachefrom"] = json.dumps([upload.cache_image, *json.loads(query.get("cachefrom", "[]"))])
    content = ContentUpload(
        client, upload.stack, upload.name, tree.files, upload.show_progress, upload.cache_image, upload.stages
    )
    try:
        missing = content.find_missing()
    except ApiError as error:
        if error.status not in (403, 404):  # a deploy user without a stack, or Docker Engine
            raise
        return None

    try:
        response = content.post(
            BUILD_FROM_CONTENT_PATH, missing, query, headers, encode_transfer_record(tree.dockerfile)
        )
    except FileChanged:
        return None  # an archive takes each file as it is at that moment
    upload.was_used = True
    return response


def _gzip_chunks(chunks: Iterable[bytes]) -> Iterator[bytes]:
    compressor = zlib.compressobj(wbits=31)
    for chunk in chunks:
        yield compressor.compress(chunk)
    yield compressor.flush()


def parse_build_secret(text: str) -> tuple[str, bytes]:
    """Parse "id=token,src=token.txt" or "id=token,env=TOKEN" into (ID, content). Raises ValueError.

    A bare ID names an environment variable or a file.
    """
    fields = {name: value or "" for name, value in parse_csv_options(text, _SECRET_FIELDS)}
    id, path = fields.get("id", ""), fields.get("src") or fields.get("source") or ""
    kind, variable = fields.get("type", ""), fields.get("env", "")
    if kind not in ("", "file", "env"):
        raise ValueError(f"invalid secret type {kind!r} in {text!r}: must be file or env")
    if not id:
        raise ValueError(f"invalid secret {text!r}: expected id=NAME,src=FILE or id=NAME,env=VARIABLE")
    if kind == "env" and not variable:
        variable, path = path or id, ""
    if not (path or variable):
        variable, path = (id, "") if kind != "file" and id in os.environ else ("", id)
    return id, _read_secret(id, path, variable)


def _read_secret(id: str, path: str, variable: str) -> bytes:
    if variable:
        if variable not in os.environ:
            raise ValueError(f"environment variable {variable} for secret {id!r} is not set")
        return os.fsencode(os.environ[variable])
    try:
        with open(path, "rb") as file:
            data = file.read(_MAX_SECRET_SIZE + 1)
    except OSError as error:
        raise ValueError(f"cannot read secret {id!r} from {path}: {error.strerror or error}") from None
    if len(data) > _MAX_SECRET_SIZE:
        raise ValueError(f"secret {id!r} exceeds the limit of {_MAX_SECRET_SIZE} bytes")
    return data


def build_secrets_header(secrets: Iterable[tuple[str, bytes]]) -> dict[str, str]:
    encoded = {id: base64.b64encode(content).decode() for id, content in secrets}
    return {SECRETS_HEADER: base64.urlsafe_b64encode(json.dumps(encoded).encode()).decode()} if encoded else {}
