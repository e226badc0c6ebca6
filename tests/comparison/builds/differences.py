"""The accepted differences from BuildKit. None excuses a difference between a cached and an uncached build."""

from collections.abc import Callable
from typing import NamedTuple

from tests.comparison.builds.project import Project
from tests.comparison.builds.results import Mismatch


class Difference(NamedTuple):
    applies: Callable[[Mismatch, Project], bool]
    sentence: str  # in docs/reference/images.md


def windows_setting_is_omitted(mismatch: Mismatch, _: Project) -> bool:
    return mismatch == ("config", "ArgsEscaped", True, None)


DIFFERENCES = [
    Difference(windows_setting_is_omitted, "`CMD` does not set `ArgsEscaped`, which only Windows reads."),
]


def find_difference(mismatch: Mismatch, project: Project) -> Difference | None:
    return next((difference for difference in DIFFERENCES if difference.applies(mismatch, project)), None)
