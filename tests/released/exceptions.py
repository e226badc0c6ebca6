"""Lists the released guides and scripts that no longer work. The manual's exceptions give the reasons.

A new or changed entry needs a new exception, with a scenario in corrections/cases.py.
"""

from collections.abc import Collection
from typing import NamedTuple

from tests.released.node import Setup

CURRENT_CLIENT = (Setup.NEW_NODE, Setup.NEW_CLIENT)


class KnownBreak(NamedTuple):
    """Requires a failure with `output` in these setups. `title` is that of the exception in the manual."""

    title: str
    output: str
    setups: Collection[Setup] = tuple(Setup)


KNOWN_BREAKS = {
    ("0.3.0", "ci-from-git"): KnownBreak("Name of a new follow", "stack shop does not follow", CURRENT_CLIENT),
    ("0.3.0", "follow-override"): KnownBreak("Override file of a new follow", "got 'development'"),
    ("0.3.0", "follow-path"): KnownBreak("Path of a new follow", "got 'extra'", [Setup.NEW_NODE]),
    ("0.3.0", "follow-branch"): KnownBreak("Repeated follow", "got 'hotfix'"),
    ("0.3.0", "rollback-variable"): KnownBreak("Variables in a rollback", "got 'good bad2'"),
    ("0.3.0", "last-newline"): KnownBreak("Last newline", r'b\n"}', CURRENT_CLIENT),
    ("0.3.0", "missing-env-file"): KnownBreak("Separate env files", "env import --as", [Setup.NEW_NODE]),
    ("0.3.0", "rotate-env-file"): KnownBreak("Default in a first deploy", "env set .env:PASSWORD", [Setup.NEW_NODE]),
    ("0.3.0", "deleted-file"): KnownBreak("Files from 0.3.0", "got '/pages/2'", [Setup.NEW_CLIENT]),
    ("0.4.0", "follow-user-variable"): KnownBreak("Role of commits", "shoal stack sync --approve"),
}
