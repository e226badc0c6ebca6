"""Tests resolving the LLB definitions that buildx sends to context locations."""

import hashlib

import pytest

from common.errors import Unsupported
from worker.builder.buildkit.llb import (
    RemoteBuildSource,
    llb_definition_for_image,
    parse_llb_definition,
    resolve_frontend_inputs,
)
from worker.builder.buildkit.messages import Copy, Definition, FileAction, FileOperation, Input, Operation, Source
from worker.builder.buildkit.protobuf import encode_protobuf

_GIT_SOURCE = Source(identifier="git://x.example/r.git#v1:web", attrs={"git.fullurl": "https://x.example/r.git"})
_HTTP_SOURCE = Source(identifier="https://x.example/c.tgz", attrs={"http.filename": "context"})


def _make_definition(source: Source, *copies: Copy, onto: int = -1) -> Definition:
    """Build an LLB definition in which each copy reads the previous operation. The final operation marks the result."""
    operations = [encode_protobuf(Operation(source=source))]
    changes = [FileOperation(actions=(FileAction(input=onto, copy=copy),)) for copy in copies]
    for change in [*changes, None]:
        digest = f"sha256:{hashlib.sha256(operations[-1]).hexdigest()}"
        operations.append(encode_protobuf(Operation(inputs=(Input(digest=digest),), file=change)))
    return Definition(operations=tuple(operations))


def _copy_directory(path: str) -> Copy:
    return Copy(src=path, dest="/", contents=True)


@pytest.mark.parametrize(
    ("definition", "expected"),
    [
        (llb_definition_for_image("sha256:1"), RemoteBuildSource("docker-image://sha256:1")),
        (_make_definition(_GIT_SOURCE), RemoteBuildSource("https://x.example/r.git#v1:web")),
        (
            _make_definition(_GIT_SOURCE, _copy_directory("/a"), _copy_directory("b/../c")),
            RemoteBuildSource("https://x.example/r.git#v1:web/a/c"),
        ),
        (_make_definition(Source(identifier="git://x.example/r")), RemoteBuildSource("git://x.example/r")),
        (
            _make_definition(
                Source(identifier="git://x.example/r", attrs={"git.checksum": "abcdef1", "git.skipsubmodules": "true"})
            ),
            RemoteBuildSource("git://x.example/r?checksum=abcdef1&submodules=false"),
        ),
        (_make_definition(_HTTP_SOURCE), RemoteBuildSource("https://x.example/c.tgz", "context")),
        (
            _make_definition(_HTTP_SOURCE, Copy(src="/context", dest="/", unpack=True)),
            RemoteBuildSource("https://x.example/c.tgz"),
        ),
    ],
)
def test_definition_resolves_to_source_location(definition: Definition, expected: RemoteBuildSource) -> None:
    assert parse_llb_definition(definition) == expected


@pytest.mark.parametrize(
    "definition",
    [
        Definition(),
        Definition(operations=(encode_protobuf(Operation(inputs=(Input(digest="sha256:0"),))),)),
        _make_definition(Source(identifier="local://context")),
        _make_definition(Source(identifier="git://x.example/r", attrs={"git.sig.pubkey": "k"})),
        _make_definition(
            Source(identifier="git://x.example/r", attrs={"git.fullurl": "https://x.example/no-repository"})
        ),
        _make_definition(_GIT_SOURCE, Copy(src="/a", dest="/")),
        _make_definition(_GIT_SOURCE, Copy(src="/a", dest="/b", contents=True)),
        _make_definition(_GIT_SOURCE, Copy(src="/a", dest="/", contents=True, include=("*.c",))),
        _make_definition(_GIT_SOURCE, _copy_directory("/a"), onto=0),
        _make_definition(_GIT_SOURCE, *[_copy_directory("a")] * 1000),
        _make_definition(_HTTP_SOURCE, _copy_directory("/a")),
    ],
)
def test_unsupported_definitions_are_rejected(definition: Definition) -> None:
    with pytest.raises(Unsupported):
        parse_llb_definition(definition)


def test_frontend_inputs_are_resolved_to_context_urls() -> None:
    subdirectory = _make_definition(_GIT_SOURCE, _copy_directory("api"))
    attrs = resolve_frontend_inputs(
        {"target": "t", "context:more": "input:more"},
        {"context": subdirectory, "dockerfile": subdirectory, "more": subdirectory},
    )
    url = "https://x.example/r.git#v1:web/api"
    assert attrs == {"target": "t", "context": url, "context:more": url}
    with pytest.raises(Unsupported, match="a Dockerfile from a different source"):
        resolve_frontend_inputs({}, {"context": subdirectory, "dockerfile": _make_definition(_GIT_SOURCE)})
