"""Lists the checks of a deploy. A check only returns findings: it has no client, prints nothing and asks nothing."""

from __future__ import annotations

from collections.abc import Callable
from enum import Flag, auto
from typing import NamedTuple

from cli.stack.checkout.checkout import Checkout
from cli.stack.checks.client_mounts import check_bind_mounts
from cli.stack.checks.dropped_files import check_dropped_files
from cli.stack.checks.finding import Finding
from cli.stack.checks.first_deploy_variables import check_defaulted_variables
from cli.stack.checks.guard.check import check_settings
from cli.stack.checks.local_secrets import check_local_secrets
from cli.stack.checks.missing_commit import check_missing_commit
from cli.stack.checks.outside_paths import check_outside_paths
from cli.stack.checks.override_file import check_override_file
from cli.stack.checks.project_files import check_project_files
from cli.stack.checks.renamed_directory import check_renamed_directory
from cli.stack.checks.split_variables import check_split_variables
from cli.stack.checks.takeover import check_takeover
from cli.stack.checks.unfetched import check_unfetched_files
from cli.stack.deployed.stack import DeployedStack


class DeployMode(Flag):
    UP = auto()  # also `plan`, `compose create` and followed commits
    WATCH_START = auto()  # `watch`, which adds FILES unless it has --no-up
    FILES = auto()  # `stack deploy`, and each deploy of `watch`
    ONE_OFF = auto()  # changes no deployed setting


class Check(NamedTuple):
    find: Callable[[Checkout, DeployedStack], list[Finding]]
    modes: DeployMode
    # Most checks protect deployed settings from another checkout, whereas a preview follows its branch wherever that goes.
    in_previews: bool = False
    in_development: bool = True  # for the directory that deployed the project to a development node

    def applies(self, mode: DeployMode, checkout: Checkout, stack: DeployedStack) -> bool:
        if not mode & self.modes:
            return False
        if checkout.project.compose.preview_group and not self.in_previews:
            return False
        return self.in_development or not stack.is_own_development_stack


# The findings are reported in this order.
CHECKS = (
    Check(check_takeover, DeployMode.UP | DeployMode.WATCH_START, in_previews=True, in_development=False),
    Check(check_settings, DeployMode.UP | DeployMode.WATCH_START, in_development=False),
    Check(check_dropped_files, DeployMode.UP | DeployMode.WATCH_START),
    Check(check_override_file, DeployMode.UP | DeployMode.WATCH_START | DeployMode.ONE_OFF),
    Check(check_split_variables, DeployMode.UP | DeployMode.WATCH_START, in_development=False),
    Check(check_missing_commit, DeployMode.UP | DeployMode.WATCH_START, in_development=False),
    Check(check_defaulted_variables, DeployMode.UP | DeployMode.WATCH_START),
    Check(check_unfetched_files, DeployMode.UP | DeployMode.FILES | DeployMode.ONE_OFF, in_previews=True),
    Check(check_renamed_directory, DeployMode.UP | DeployMode.FILES | DeployMode.ONE_OFF),
    Check(check_project_files, DeployMode.UP | DeployMode.FILES | DeployMode.ONE_OFF, in_previews=True),
    Check(check_outside_paths, DeployMode.UP | DeployMode.FILES | DeployMode.ONE_OFF, in_previews=True),
    Check(check_local_secrets, DeployMode.UP | DeployMode.FILES),
    Check(check_bind_mounts, DeployMode.UP | DeployMode.FILES | DeployMode.ONE_OFF),
)
