"""Shows that running pushed images under Docker finds the hard links of 0.7.0, which lost their owner and time."""

from tests.comparison.builds.generate import Generator
from tests.comparison.builds.project import Line, Project
from tests.comparison.builds.runner import SequenceRunner
from tests.comparison.builds.targets import start_targets


class HardLink(Generator):
    def create_project(self) -> Project:
        project = super().create_project()
        text = "FROM localhost/base AS last\nRUN echo >/out/file && chown 3:4 /out/file && ln /out/file /out/link"
        project.stages = [[Line(text, 1, {})]]
        project.options["target"] = "last"
        return project


def test_hard_link_without_metadata_is_reported() -> None:
    with start_targets([], "7591a1625") as targets:
        runner = SequenceRunner(targets, HardLink(0))
        runner.run(1)

    [failure] = runner.failures
    assert "differs when Docker runs it: /out/file: owner is (0, 0), expected (3, 4)" in failure
    assert "differs when Docker runs it: /out/file: time is 0" in failure
