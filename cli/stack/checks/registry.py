"""Lists the checks of a deploy. A check only returns findings: it has no client, prints nothing and asks nothing."""

from __future__ import annotations

from collections.abc import Callable

from cli.stack.checkout.checkout import Checkout
from cli.stack.checks.client_mounts import check_bind_mounts
from cli.stack.checks.database_ports import check_database_ports
from cli.stack.checks.finding import Finding
from cli.stack.checks.first_deploy_variables import check_defaulted_variables
from cli.stack.checks.guard.check import check_settings
from cli.stack.checks.local_secrets import check_local_secrets
from cli.stack.checks.local_values import check_local_values
from cli.stack.checks.missing_commit import check_missing_commit
from cli.stack.checks.origin import check_origin
from cli.stack.checks.project_files import check_project_files
from cli.stack.checks.renamed_directory import check_renamed_directory
from cli.stack.checks.split_variables import check_split_variables
from cli.stack.checks.unfetched import check_unfetched_files
from cli.stack.deployed.stack import DeployedStack

Check = Callable[[Checkout, DeployedStack], list[Finding]]


def _except_in_development(check: Check) -> Check:
    """Exempt the directory that deployed the project to a development node."""
    return lambda checkout, stack: [] if stack.is_own_development_stack else check(checkout, stack)


CHECKS: tuple[Check, ...] = (
    _except_in_development(check_settings),
    _except_in_development(check_local_values),
    _except_in_development(check_split_variables),
    _except_in_development(check_origin),
    _except_in_development(check_missing_commit),
    check_defaulted_variables,
    check_database_ports,
    check_unfetched_files,
    check_renamed_directory,
    check_project_files,
    check_local_secrets,
    check_bind_mounts,
)
# The commands that run only some of the checks. `watch` runs these two groups, and `stack deploy` the second.
SETTING_CHECKS = CHECKS[: CHECKS.index(check_database_ports)]
FILE_CHECKS: tuple[Check, ...] = (check_renamed_directory, check_project_files, check_local_secrets, check_bind_mounts)
# The other checks protect deployed settings from another checkout, whereas a preview follows its branch wherever that goes.
PREVIEW_CHECKS: tuple[Check, ...] = (check_unfetched_files, check_project_files)
# A one-off command changes no deployed setting.
ONE_OFF_CHECKS: tuple[Check, ...] = (
    check_database_ports,
    check_unfetched_files,
    check_renamed_directory,
    check_project_files,
    check_bind_mounts,
)
