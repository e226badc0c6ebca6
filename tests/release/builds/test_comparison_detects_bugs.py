"""Shows that the comparison with BuildKit finds the stale and wrong builds of 0.6.0."""

from collections.abc import Iterator

import pytest

from tests.comparison.builds.generate import Generator
from tests.comparison.builds.project import Line, Project
from tests.comparison.builds.runner import SequenceRunner
from tests.comparison.builds.targets import Targets, start_targets

# An instruction with one slot, its values before and after the edit, and the expected report.
BUGS = [
    ("RUN «value» echo >/out/§", "--mount=type=cache,target=/out", "", "up differs from an uncached build"),
    ("RUN <<EOF\n#!/bin/sh\necho «value» >/out/§\nEOF", "one", "two", "cache-from differs from an uncached build"),
    ("COPY «value» /srv", "notes", "notes src/main", "differs from Docker: fails"),
    ("COPY --exclude=«value» src /out/", "lib", "lib/", "differs from Docker: /out/lib"),
]


class SingleEdit(Generator):
    def __init__(self, seed: int, template: str, before: str, after: str) -> None:
        super().__init__(seed)
        self._line = Line(f"FROM localhost/base AS last\n{template}", 1, {"value": before})
        self._after = after

    def create_project(self) -> Project:
        project = super().create_project()
        project.stages = [[self._line]]
        project.options["target"] = "last"
        project.files["context/.dockerignore"] = None
        return project

    def edit(self, project: Project) -> str:
        project.lines[0].values["value"] = self._after
        return "edit the instruction"


@pytest.fixture(scope="module")
def targets() -> Iterator[Targets]:
    with start_targets(["cache-from", "up"], "8e72853b") as started:
        yield started


@pytest.mark.parametrize("number", range(len(BUGS)))
def test_only_the_step_with_the_bug_differs(targets: Targets, number: int) -> None:
    template, before, after, report = BUGS[number]
    runner = SequenceRunner(targets, SingleEdit(number, template, before, after))
    runner.run(2)

    [failure] = runner.failures
    assert failure.startswith("step 2")
    assert report in failure
