"""Records what services were deployed from, so that Compose can repeat a deploy after the files have changed."""

from dataclasses import dataclass

from tests.comparison.project import DEFAULT_NAMES, MAIN_FILE


@dataclass(frozen=True)
class Deploy:
    """The last deploy of one service."""

    files: frozenset[str]  # the command's first file and those that declared it, see `identify_file`
    documents: tuple[str, ...] = ()  # the content of all compose files that the command read
    env_file: str = ""
    has_password: bool = False


@dataclass
class Revision:
    """A state of a stack to which a rollback can return."""

    number: int
    deploys: dict[str, Deploy]
    enabled: set[str]
    password: str
    has_only_changed_password: bool


def identify_file(name: str) -> str:
    """Return the same value for all default names, because a renamed default file is the same file."""
    return MAIN_FILE if name in DEFAULT_NAMES else name
