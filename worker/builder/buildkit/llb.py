"""Encodes and decodes the LLB definitions that refer to images and remote files. Does no I/O.

Only the subset of LLB that buildx generates for a URL is supported: a git repository, a download, or a path inside one.
"""

from __future__ import annotations

import hashlib
import posixpath
from collections.abc import Mapping
from urllib.parse import urlencode

import msgspec

from common.errors import InvalidArgument, Unsupported
from common.fs.gitsource import parse_git_url
from worker.builder.buildkit.messages import Copy, Definition, FileAction, FileOperation, Input, Operation, Source
from worker.builder.buildkit.protobuf import decode_protobuf, encode_protobuf

LLB_UNSUPPORTED = "LLB definitions are not supported: build from a Dockerfile"
IMAGE_SCHEME = "docker-image://"
_GIT_SCHEME = "git://"
_HTTP_SCHEMES = ("http://", "https://")
_INPUT_PREFIX = "input:"
_MAX_COPY_DEPTH = 4  # nested copy operations
# Safe to ignore: the session's secrets and SSH agent use the default names, and file times are irrelevant.
_IGNORED_ATTRS = frozenset(
    ("authheadersecret", "authtokensecret", "knownsshhosts", "mountsshsock", "advice", "mtime", "uid", "gid", "perm")
)


class RemoteBuildSource(msgspec.Struct, frozen=True):
    """An image, a git repository (with ref and subdirectory) or a download. A download without `name` is an archive."""

    address: str
    name: str = ""


def llb_definition_for_image(image: str) -> Definition:
    """Return LLB that refers to an image, which clients use to pass the result of one build to the next."""
    source = encode_protobuf(Operation(source=Source(identifier=f"{IMAGE_SCHEME}{image}")))
    terminal = encode_protobuf(Operation(inputs=(Input(digest=_digest(source)),)))
    return Definition(operations=(source, terminal), metadata={_digest(source): b"", _digest(terminal): b""})


def _digest(operation: bytes) -> str:
    return f"sha256:{hashlib.sha256(operation).hexdigest()}"


def parse_llb_definition(definition: Definition) -> RemoteBuildSource:
    """Return the source that a definition refers to. Raises Unsupported for any other LLB."""
    by_digest = {_digest(raw): decode_protobuf(raw, Operation) for raw in definition.operations}
    operation = decode_protobuf(definition.operations[-1], Operation) if definition.operations else Operation()
    copies: list[Copy] = []
    while operation.source is None:
        parent = by_digest.get(operation.inputs[0].digest) if len(operation.inputs) == 1 else None
        if parent is None or len(copies) > _MAX_COPY_DEPTH:
            raise Unsupported(LLB_UNSUPPORTED)
        if operation.file:
            copies.append(_single_copy(operation.file))
        operation = parent
    source = _parse_source(operation.source)
    for copy in reversed(copies):
        source = _apply_copy(source, copy)
    return source


def _single_copy(operation: FileOperation) -> Copy:
    """Return the operation's only action, which must be a copy to the root of an empty directory."""
    match operation.actions:
        case [FileAction(input=-1, copy=Copy(include=(), exclude=()) as copy)] if not copy.dest.strip("/"):
            return copy
    raise Unsupported(LLB_UNSUPPORTED)


def _parse_source(source: Source) -> RemoteBuildSource:
    attrs = {name.partition(".")[2]: value for name, value in source.attrs.items()}
    if source.identifier.startswith(IMAGE_SCHEME):
        return RemoteBuildSource(source.identifier)
    if source.identifier.startswith(_HTTP_SCHEMES):
        name = attrs.pop("filename", "") or posixpath.basename(source.identifier) or "index"
        remote = RemoteBuildSource(source.identifier, name)
    elif source.identifier.startswith(_GIT_SCHEME):
        remote = RemoteBuildSource(_git_url(source.identifier, attrs))
    else:
        raise Unsupported(LLB_UNSUPPORTED)
    if unknown := sorted(attrs.keys() - _IGNORED_ATTRS):
        raise Unsupported(f"unsupported attributes for source {source.identifier}: {', '.join(unknown)}")
    return remote


def _git_url(identifier: str, attrs: dict[str, str]) -> str:
    """Return the git URL in `docker build` syntax, and remove the consumed keys from `attrs`. Raises Unsupported."""
    url, _, fragment = identifier.partition("#")
    query = {param: attrs.pop(name) for name, param in _GIT_QUERY_PARAMS.items() if name in attrs}
    if attrs.pop("skipsubmodules", "") == "true":
        query["submodules"] = "false"
    address = "?".join(filter(None, (attrs.pop("fullurl", url), urlencode(query)))) + (
        f"#{fragment}" if fragment else ""
    )
    if parse_git_url(address) is None:
        raise Unsupported(f"unsupported git repository URL: {address}")
    return address


_GIT_QUERY_PARAMS = {"checksum": "checksum", "keepgitdir": "keep-git-dir"}


def _apply_copy(source: RemoteBuildSource, copy: Copy) -> RemoteBuildSource:
    """Narrow the source to the part that the copy selects. Raises Unsupported."""
    path = posixpath.normpath(f"/{copy.src}").strip("/")
    if source.name:
        if copy.unpack and path == source.name:
            return RemoteBuildSource(source.address)
    elif not path:
        return source
    elif copy.contents and parse_git_url(source.address):
        url, _, fragment = source.address.partition("#")
        reference, _, subdir = fragment.partition(":")
        return RemoteBuildSource(f"{url}#{reference}:{posixpath.join(subdir, path)}")
    raise Unsupported(f"copying {path!r} from {source.address} is not supported")


def resolve_frontend_inputs(attrs: Mapping[str, str], inputs: Mapping[str, Definition]) -> dict[str, str]:
    """Return `attrs`, replacing each reference to an input with its address. Raises Unsupported, InvalidArgument."""
    sources = {name: parse_llb_definition(definition) for name, definition in inputs.items()}
    resolved = dict(attrs)
    for name, value in attrs.items():
        if name.startswith("context:") and value.startswith(_INPUT_PREFIX):
            if (key := value.removeprefix(_INPUT_PREFIX)) not in sources:
                raise InvalidArgument(f"build context {value!r} not found in the frontend inputs")
            resolved[name] = sources[key].address
    if "context" in sources:
        if sources.get("dockerfile", sources["context"]) != sources["context"]:
            raise Unsupported("a Dockerfile from a different source than the build context is not supported")
        resolved["context"] = sources["context"].address
    return resolved
