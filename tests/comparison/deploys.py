"""Records what services were deployed from, so that Compose can repeat a deploy after the files have changed."""

from dataclasses import dataclass

from tests.comparison.project import DEFAULT_NAMES, MAIN_FILE


@dataclass(frozen=True)
class Deploy:
    """The last deploy of one service."""

    files: frozenset[str]  # those that were deployed together, see `identify_file`
    documents: tuple[str, ...] = ()  # the content of all compose files that the command read
    env_file: str = ""
    has_password: bool = False


def identify_file(name: str) -> str:
    """Return the same value for all default names, because a renamed default file is the same file."""
    return MAIN_FILE if name in DEFAULT_NAMES else name
