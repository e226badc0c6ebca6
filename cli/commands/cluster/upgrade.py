"""Implements `shoal cluster upgrade`."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import click

from cli.api.ssh import parse_ssh_destination
from cli.commands.cluster.hosts import HOSTS_USAGE, downgrade_option, parse_hosts, plan_options, wheels_option
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.types import DURATION
from cli.provision.bundle import build_bundle
from cli.provision.progress import HostProgress
from cli.provision.prompt import confirm_plan, show_plan
from cli.provision.repair import repair_nodes
from cli.provision.repair_plan import RepairRequest
from cli.provision.saved_context import record_logins
from cli.provision.survey import inspect_hosts
from cli.provision.upgrade.lease import UpgradeLeaseHolder
from cli.provision.upgrade.rollout import UpgradeRollout, recover_stranded_hosts
from cli.provision.upgrade.survey import NoManagerError, UpgradeSurvey, list_recorded_hosts, survey_upgrade
from cli.session import CliSession

_DEFAULT_TIMEOUT, _MAX_TIMEOUT = 120.0, 3600.0  # seconds


@click.command(
    cls=ShoalCommand,
    usage=f"[{HOSTS_USAGE}]",
    examples=["shoal cluster upgrade", "shoal cluster upgrade root@203.0.113.1 root@203.0.113.2 root@203.0.113.3"],
)
@click.option(
    "--timeout",
    type=DURATION,
    help="Time for a restarted node to become healthy before it is reverted (default 2m)",
)
@wheels_option
@downgrade_option
@plan_options
@click.argument("hosts", nargs=-1, metavar=HOSTS_USAGE)
@click.pass_obj
def upgrade(
    session: CliSession,
    timeout: int | None,
    wheels: str,
    allow_downgrade: bool,
    dry_run: bool,
    yes: bool,
    hosts: Sequence[str],
) -> None:
    """Takes a backup, then restarts one node at a time with this client's version. Tasks keep running.

    A node that does not become healthy is reverted, and the upgrade stops. If the command is interrupted, run it again.
    Broken installations are repaired first, even if no manager is up.

    Without hosts, all nodes of the current context's cluster are upgraded. List the hosts to upgrade only some, or if they were
    installed manually.
    """
    seconds = _DEFAULT_TIMEOUT if timeout is None else timeout / 1e9
    if not 0 < seconds <= _MAX_TIMEOUT:
        raise click.UsageError("--timeout must be greater than zero and at most 1h")
    bundle = build_bundle(wheels)
    destinations = parse_hosts(hosts) or list_recorded_hosts(session)
    echo(f"Checking {', '.join(map(str, destinations))} for Shoal {bundle.name}\n", err=True)
    inspection = inspect_hosts(destinations)

    repair = RepairRequest(bundle.name, allow_downgrade, is_upgrade=True, timeout=seconds)
    if repair_nodes(inspection, bundle, repair, session, dry_run=dry_run, yes=yes):
        inspection = inspect_hosts(destinations)

    plan = partial(
        survey_upgrade, release=bundle.name, context_manager=lambda: session.client, allow_downgrade=allow_downgrade
    )
    try:
        survey = plan(inspection)
    except NoManagerError as error:
        if dry_run or not error.stranded_hosts:
            raise
        recover_stranded_hosts(error.stranded_hosts, seconds)
        survey = plan(inspect_hosts(destinations))
    _show_plan(survey)
    if dry_run:
        return
    has_changes = any(upgrade.is_needed for upgrade in survey.upgrades)
    if has_changes:
        confirm_plan(yes=yes)
    record_logins(session, {upgrade.node.id: parse_ssh_destination(upgrade.facts.name) for upgrade in survey.upgrades})

    lease = UpgradeLeaseHolder(survey.cluster)
    with lease.hold():
        if has_changes:  # the lease's previous holder may have changed the hosts since they were inspected
            survey = plan(inspect_hosts(destinations))
        with HostProgress(upgrade.facts.name for upgrade in survey.upgrades) as progress:
            rollout = UpgradeRollout(survey, lease, bundle, progress, seconds)
            rollout.run()
    for warning in rollout.warnings:
        echo(f"WARNING: {warning}", err=True)
    print(f"\nThe nodes run Shoal {bundle.name}. {rollout.backup_note}".rstrip())


def _show_plan(survey: UpgradeSurvey) -> None:
    rows = [("HOST", "HOSTNAME", "ROLE", "INSTALLED", "CHANGES")]
    for planned in survey.upgrades:
        change = planned.describe_change()
        rows.append((planned.facts.name, planned.node.hostname, planned.node.role, planned.installed_release, change))
    show_plan(rows, survey.warnings)
