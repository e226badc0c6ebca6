"""Tests selecting the stages of a build and resolving their dependencies."""

import pytest

from common.errors import InvalidArgument, NotFound
from worker.builder.dockerfile.parse import parse_dockerfile
from worker.builder.plan import BuildPlan, make_build_plan

DOCKERFILE = """ARG BASE=alpine
ARG TAG=3
FROM ${BASE}:${TAG} AS deps
FROM deps AS build
RUN --mount=type=bind,from=deps,target=/t x
FROM scratch AS unused
FROM busybox AS tools
FROM scratch
COPY --from=build /a /a
COPY --from=nginx /b /b
"""


def plan(text: str = DOCKERFILE, target: str = "", **args: str) -> BuildPlan:
    return make_build_plan(parse_dockerfile(text), target, args, {"TARGETARCH": "amd64"})


def test_only_needed_stages_are_planned() -> None:
    assert [stage.label for stage in plan().stages] == ["deps", "build", "stage-4"]
    assert [stage.label for stage in plan(target="tools").stages] == ["tools"]
    assert plan(target="3").target.name == "tools"


def test_stage_bases_and_dependencies_are_resolved() -> None:
    build_plan = plan(TAG="4")
    assert [stage.base for stage in build_plan.stages] == ["alpine:4", 0, "scratch"]
    assert [stage.dependencies for stage in build_plan.stages] == [(), (0,), (1,)]


def test_stage_can_copy_only_from_earlier_stages() -> None:
    with pytest.raises(InvalidArgument, match=r"line 2.*must refer to an earlier stage"):
        plan("FROM scratch AS a\nCOPY --from=b /x /x\nFROM scratch AS b\n", "a")
    with pytest.raises(InvalidArgument, match=r"line 2.*must refer to an earlier stage"):
        plan("FROM scratch\nCOPY --from=1 /x /x\nFROM scratch\n")
    with pytest.raises(InvalidArgument, match="must refer to an earlier stage"):
        plan("FROM scratch AS me\nCOPY --from=me /x /x\n")


def test_duplicate_stage_name_resolves_to_latest_stage() -> None:
    build_plan = plan("FROM a AS x\nFROM b AS x\nFROM x\n")
    assert build_plan.target.base == 1
    assert plan("FROM alpine AS alpine\nFROM alpine\n").target.base == 0


def test_platform_args_are_available_in_from() -> None:
    assert plan("FROM base-$TARGETARCH\n").target.base == "base-amd64"


def test_invalid_targets_and_from_lines_are_rejected() -> None:
    with pytest.raises(NotFound, match=r"target stage 'nope' could not be found.*deps"):
        plan(target="nope")
    with pytest.raises(InvalidArgument, match="should not be blank"):
        plan("ARG NONE\nFROM $NONE\n")
    with pytest.raises(InvalidArgument, match="'busybox:': set its variable with an ARG before FROM"):
        plan("FROM busybox:$TAG\n")
    with pytest.raises(InvalidArgument, match="appears before FROM"):
        plan("RUN x\nFROM a\n")
    with pytest.raises(InvalidArgument, match="has no FROM"):
        plan("ARG a\n")


def test_unused_build_args_are_detected() -> None:
    assert plan("FROM a\nARG used\n", used="1", other="2").unused_args == ("other",)


@pytest.mark.parametrize(
    ("start", "keeps_steps"),
    [
        ("FROM alpine AS app", False),
        ("FROM other AS app", False),
        ("FROM app AS app", True),
        ("FROM app AS build\nFROM build AS app", True),
        ("FROM alpine AS build\nCOPY --from=app /a /a\nFROM build AS app", True),
    ],
)
def test_context_replaces_a_stage_unless_its_name_is_also_an_image(start: str, keeps_steps: bool) -> None:
    planned = make_build_plan(parse_dockerfile(f"{start}\nRUN make"), "", {}, {}, ("app", "other"))
    assert bool(planned.target.instructions) is keeps_steps
