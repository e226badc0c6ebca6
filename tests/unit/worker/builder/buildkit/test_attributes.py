"""Tests parsing the frontend attributes and exporters that BuildKit clients send."""

import pytest

from common.errors import InvalidArgument, Unsupported
from common.model.shared import Ulimit
from worker.builder.buildkit.attributes import parse_frontend_attrs
from worker.builder.buildkit.exports import check_cache_exports, parse_exporters
from worker.builder.buildkit.messages import TypedAttrs


def test_typical_attributes_yield_default_options() -> None:
    options = parse_frontend_attrs(
        {
            "filename": "Dockerfile",
            "image-resolve-mode": "local",
            "vcs:localdir:context": ".",
            "local-sessionid:context": "x",
            "sharedkey:localdir:other": "y",
            "source": "docker/dockerfile:1",
        }
    )
    assert (options.filename, options.context, options.dockerfile_from) == ("Dockerfile", "", "dockerfile")
    assert (options.request.pull, options.request.no_cache) == (False, False)


def test_all_supported_attributes_are_parsed() -> None:
    request = parse_frontend_attrs(
        {
            "target": "web",
            "build-arg:A:B": "1=2",
            "build-arg:BUILDKIT_SYNTAX": "docker/dockerfile:1",
            "build-arg:BUILDKIT_INLINE_CACHE": "1",
            "build-arg:BUILDKIT_CONTEXT_KEEP_GIT_DIR": "1",
            "build-arg:BUILDKIT_MULTI_PLATFORM": "true",
            "label:x": "y",
            "image-resolve-mode": "pull",
            "no-cache": "",
            "platform": "linux/arm64",
            "force-network-mode": "none",
            "add-hosts": "a=1.2.3.4,b=[::1]",
            "shm-size": "64",
            "ulimit": "nofile=1:2,nproc=5",
            "cgroup-parent": "p",
            "cache-imports": '[{"Type":"registry","Attrs":{"ref":"app:1"}}]',
        },
        [TypedAttrs(type="registry", attrs={"ref": "app:1"}), TypedAttrs(type="registry", attrs={"ref": "app:2"})],
    ).request
    assert (request.target, request.args, request.labels) == ("web", {"A:B": "1=2"}, {"x": "y"})
    assert (request.pull, request.no_cache, request.platform, request.network) == (True, True, "linux/arm64", "none")
    assert (request.extra_hosts, request.shm_size, request.cache_from) == (
        ("a:1.2.3.4", "b:::1"),
        64,
        ("app:1", "app:2"),
    )
    assert request.resources.ulimits == [Ulimit(name="nofile", soft=1, hard=2), Ulimit(name="nproc", soft=5, hard=5)]
    assert request.resources.cgroup_parent == "p"


def test_no_cache_accepts_a_list_of_stages() -> None:
    request = parse_frontend_attrs({"no-cache": "a,b"}).request
    assert (request.no_cache, request.no_cache_filter) == (False, ("a", "b"))


def test_dockerfile_is_read_from_remote_context_by_default() -> None:
    assert parse_frontend_attrs({"context": "https://x/y.git"}).dockerfile_from == ""
    assert (
        parse_frontend_attrs({"context": "https://x/y.git", "dockerfilekey": "dockerfile"}).dockerfile_from
        == "dockerfile"
    )


def test_named_contexts_are_parsed() -> None:
    assert parse_frontend_attrs(
        {"context:a": "local:a", "frontend.caps": "moby.buildkit.frontend.contexts+forward"}
    ).contexts == {"a": "local:a"}


@pytest.mark.parametrize(
    ("attrs", "message"),
    [
        ({"requestid": "frontend.lint"}, "frontend call 'lint' is not supported"),
        ({"platform": "linux/amd64,linux/arm64"}, "multi-platform builds are not supported"),
        ({"attest:sbom": "x"}, "'attest:sbom'"),
        ({"surprise": "1"}, "'surprise'"),
        ({"build-arg:BUILDKIT_SYNTAX": "example.com/frontend"}, "BUILDKIT_SYNTAX=example.com/frontend"),
        ({"context": "https://a.b/c.git", "build-arg:BUILDKIT_CONTEXT_KEEP_GIT_DIR": "1"}, "KEEP_GIT_DIR=1"),
        ({"source": "example.com/frontend"}, "only the built-in docker/dockerfile frontend is available"),
        ({"frontend.caps": "moby.buildkit.frontend.subrequests"}, "subrequests"),
        ({"image-resolve-mode": "odd"}, "'odd'"),
        ({"shm-size": "big"}, "must be an integer"),
        ({"cache-imports": "{}"}, "invalid cache-imports attribute"),
        ({"cache-imports": '[{"Type":"local","Attrs":{"src":"x"}}]'}, "'local'"),
    ],
)
def test_invalid_or_unsupported_attributes_are_rejected(attrs: dict[str, str], message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        parse_frontend_attrs(attrs)


def test_moby_and_tar_exporters_are_parsed() -> None:
    """Attributes meant for the exporters of other engines are ignored."""
    exporters = parse_exporters(
        [TypedAttrs(type="moby", attrs={"name": "a,b:1", "load": "true"}), TypedAttrs(type="tar")]
    )
    assert [(exporter.kind, exporter.tags) for exporter in exporters] == [("moby", ("a", "b:1")), ("tar", ())]


@pytest.mark.parametrize(
    "exporter",
    [
        TypedAttrs(type="oci"),
        TypedAttrs(type="docker", attrs={"name": "a"}),
    ],
)
def test_unsupported_exporters_are_rejected(exporter: TypedAttrs) -> None:
    with pytest.raises(Unsupported):
        parse_exporters([exporter])


def test_only_inline_cache_export_is_supported() -> None:
    check_cache_exports([TypedAttrs(type="inline")])
    with pytest.raises(Unsupported, match="'gha'"):
        check_cache_exports([TypedAttrs(type="gha")])
