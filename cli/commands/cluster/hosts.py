"""Implements `shoal cluster create` and `add`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import click

from cli.api.client import DaemonClient
from cli.api.errors import CliError, SilentExit
from cli.api.node_info import is_development_node
from cli.api.ssh import SshDestination, parse_ssh_destination
from cli.commands.swarm.encryption import encryption_option
from cli.consent import require_consent
from cli.escape import echo, escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.field import option_group
from cli.flags.types import UINT
from cli.flags.usage import as_usage_error
from cli.provision import saved_context
from cli.provision.addresses import parse_address_selectors
from cli.provision.bundle import ReleaseBundle, build_bundle
from cli.provision.checks import PYTHON_ARCHIVE, needs_python_archive
from cli.provision.context_switch import describe_kept_context, should_switch_context
from cli.provision.development import refuse_development_hosts, with_development_choice
from cli.provision.facts import parse_daemon_info
from cli.provision.findings import WARNING, raise_errors
from cli.provision.firewall import describe_firewall_plans
from cli.provision.firewall_phase import configure_firewalls
from cli.provision.formation import ClusterFormation
from cli.provision.growth import choose_workers_to_promote, include_workers
from cli.provision.install import install_python_on_new_host
from cli.provision.nodes import list_nodes
from cli.provision.plan import describe_steps, describe_two_servers
from cli.provision.progress import RESUME_HINT, HostProgress
from cli.provision.prompt import confirm_plan, print_warnings, show_plan
from cli.provision.repair import repair_nodes
from cli.provision.repair_plan import RepairRequest
from cli.provision.store import DEFAULT_PREFIX, parse_store_flags
from cli.provision.survey import HostInspection, JoinRequest, Survey, inspect_hosts, survey_hosts
from cli.provision.volume_pool import describe_volume_pools, find_missing_pools
from cli.session import CliSession
from common.development import DEVELOPMENT_NOTE, describe_cluster_refusal
from common.errors import InvalidArgument
from common.volume_pool import AUTO, VOLUME_POOL_HELP, parse_volume_pool

HOSTS_USAGE = "[USER@]HOST[:PORT]..."
hosts_argument = click.argument("hosts", nargs=-1, required=True, metavar=HOSTS_USAGE)
plan_options = option_group(
    click.option("--dry-run", is_flag=True, help="Check the hosts and show the plan, but change nothing"),
    click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation"),
)
wheels_option = click.option(
    "--wheels",
    default="",
    metavar="DIRECTORY",
    help="Upload Shoal's Python dependencies from this directory, instead of using each host's package index",
)
downgrade_option = click.option(
    "--allow-downgrade", is_flag=True, help="Replace a newer Shoal on the hosts with this client's version"
)
_join_options = option_group(
    click.option(
        "--advertise-addr",
        "selectors",
        multiple=True,
        metavar="[HOST=]NETWORK",
        help="Interface, subnet or address for traffic between nodes (default: one that all hosts reach, preferably private)",
    ),
    click.option(
        "--managers", type=UINT, help="Total number of managers in the cluster (default: 3 if there are enough hosts)"
    ),
    click.option("--no-firewall", is_flag=True, help="Do not add rules to the hosts' firewalls"),
    click.option("--volume-pool", default=AUTO, metavar="POOL", help=VOLUME_POOL_HELP),
    wheels_option,
    downgrade_option,
    plan_options,
    hosts_argument,
)


@click.command(
    cls=ShoalCommand,
    usage=HOSTS_USAGE,
    examples=[
        "shoal cluster create root@203.0.113.1 root@203.0.113.2 root@203.0.113.3",
        "shoal cluster create --name staging --advertise-addr eth1 admin@node1 admin@node2",
        "shoal cluster create --dev lima-shoal",
    ],
)
@click.option("--name", default="cluster", help="Name of the context to save (default cluster)")
@click.option("--dev", is_flag=True, help="Make the only host a development node, such as a Lima virtual machine")
@encryption_option("default on")
@click.option(
    "--store", default="raft", metavar="STORE", help="Cluster store: raft (default) or etcd://HOST:PORT[,HOST:PORT...]"
)
@click.option(
    "--store-prefix", default="", metavar="PREFIX", help=f"Unused key prefix in etcd (default {DEFAULT_PREFIX})"
)
@click.option("--store-ca", default="", metavar="FILE", help="CA certificate of the etcd servers; enables TLS")
@click.option("--store-cert", default="", metavar="FILE", help="Client certificate for etcd")
@click.option("--store-key", default="", metavar="FILE", help="Private key of the etcd client certificate")
@_join_options
def create(
    name: str,
    dev: bool,
    encryption: str | None,
    store: str,
    store_prefix: str,
    store_ca: str,
    store_cert: str,
    store_key: str,
    selectors: Sequence[str],
    managers: int | None,
    no_firewall: bool,
    volume_pool: str,
    wheels: str,
    allow_downgrade: bool,
    dry_run: bool,
    yes: bool,
    hosts: Sequence[str],
) -> None:
    """Log in as root, or as a user who can use sudo without a password. All hosts are checked before any is changed.

    The hosts get this client's version of Shoal. If the command is interrupted, run it again.

    The new context becomes the current one. On a terminal, the command asks before it switches away from a development node.
    """
    if dev and len(hosts) > 1:
        raise click.UsageError("--dev takes one host, because a development node cannot be part of a larger cluster")
    try:
        etcd = parse_store_flags(store, store_prefix, store_ca, store_cert, store_key)
    except InvalidArgument as error:
        raise click.UsageError(error.message) from None

    bundle = build_bundle(wheels)
    request = replace(
        _build_request(hosts, selectors, managers, bundle, allow_downgrade, volume_pool),
        cluster_name=name,
        etcd=etcd,
        manages_firewalls=not no_firewall,
    )
    if encryption:
        request = replace(request, encryption=encryption == "on")
    saved_context.check_context_is_free(name, [destination.url for destination in request.destinations])
    inspection = _inspect(request)
    request = with_development_choice(request, inspection.facts, is_requested=dev)
    if repair_nodes(inspection, bundle, RepairRequest(bundle.name, allow_downgrade), None, dry_run=dry_run, yes=yes):
        inspection = _inspect(request)
    survey = _prepare(request, inspection, dry_run=dry_run, yes=yes)
    should_switch = should_switch_context(name, yes=yes)

    manager = survey.hosts[survey.plans[0].facts.name].daemon
    with HostProgress(survey.hosts) as progress:
        formation = ClusterFormation(survey, bundle, manager, progress)
        formation.form(name)
        nodes = sorted(list_nodes(manager), key=lambda node: node.ssh_address != survey.plans[0].facts.name)
        urls = [f"ssh://{node.ssh_address}" for node in nodes if node.role == "manager" and node.ssh_address]
        saved_context.save_cluster_context(name, urls)
        if should_switch:
            saved_context.use_context(name)
        findings = formation.verify_network()
    findings += find_missing_pools(survey.hosts, survey.plans, survey.volume_pool)
    findings += formation.find_unavailable_features()
    print_warnings(finding for finding in findings if finding.severity == WARNING)
    raise_errors(
        findings, f'The cluster exists as context "{name}", but its overlay network does not work. {RESUME_HINT}'
    )
    if should_switch:
        print(
            f'\nThe cluster is ready, and "{name}" is now the current context. Deploy a compose file with `shoal up`.'
        )
    else:
        print(f"\nThe cluster is ready. {describe_kept_context(name)}")


@click.command(cls=ShoalCommand, usage=HOSTS_USAGE, examples=["shoal cluster add root@203.0.113.4"])
@_join_options
@click.pass_obj
def add(
    session: CliSession,
    selectors: Sequence[str],
    managers: int | None,
    no_firewall: bool,
    volume_pool: str,
    wheels: str,
    allow_downgrade: bool,
    dry_run: bool,
    yes: bool,
    hosts: Sequence[str],
) -> None:
    """Works like `shoal cluster create`, for the cluster of the current context. New managers are added to the context.

    A node whose installation is broken is repaired, and a host that was reinstalled replaces its former node.
    """
    bundle = build_bundle(wheels)
    request = _build_request(hosts, selectors, managers, bundle, allow_downgrade, volume_pool)
    request = replace(request, manages_firewalls=not no_firewall)
    inspection = _inspect(request)
    refuse_development_hosts([facts for facts in inspection.facts if not facts.is_in_cluster])
    if repair_nodes(inspection, bundle, RepairRequest(bundle.name, allow_downgrade), session, dry_run=dry_run, yes=yes):
        inspection = _inspect(request)
    elif not inspection.errors:
        inspection = _include_future_managers(session, inspection, managers)
        request = replace(request, destinations=[host.destination for host in inspection.hosts.values()])

    manager = _require_joinable_cluster(session)
    request = replace(request, manager=manager, manager_login=session.endpoint.ssh)
    survey = _prepare(request, inspection, dry_run=dry_run, yes=yes)
    with HostProgress(survey.hosts) as progress:
        formation = ClusterFormation(survey, bundle, manager, progress)
        formation.form()
        urls = [survey.hosts[plan.facts.name].destination.url for plan in survey.plans if plan.is_manager]
        saved_context.update_active_context(session.connection_options, add=urls)
        findings = formation.verify_network()
    findings += find_missing_pools(survey.hosts, survey.plans, survey.volume_pool)
    findings += formation.find_unavailable_features()
    print_warnings(finding for finding in findings if finding.severity == WARNING)
    raise_errors(findings, f"The hosts have joined, but the overlay network does not work. {RESUME_HINT}")
    print("\nThe nodes are ready. To move running tasks to them, use `shoal node rebalance`.")


def require_cluster_manager(session: CliSession) -> DaemonClient:
    if not parse_daemon_info(session.client.get("/info")).address:
        raise CliError(
            f"{session.endpoint.url} is not in a cluster: select one with --context, or run `shoal cluster create` first"
        )
    return session.client


def _require_joinable_cluster(session: CliSession) -> DaemonClient:
    if is_development_node(session.client.get("/info")):
        raise CliError(describe_cluster_refusal(session.endpoint.url))
    return require_cluster_manager(session)


def parse_hosts(hosts: Sequence[str]) -> list[SshDestination]:
    destinations = [parse_ssh_destination(host) for host in hosts]
    if repeated := next((d for d in destinations if destinations.count(d) > 1), None):
        raise click.UsageError(f"{repeated} is listed twice")
    return destinations


def _build_request(
    hosts: Sequence[str],
    selectors: Sequence[str],
    managers: int | None,
    bundle: ReleaseBundle,
    allow_downgrade: bool,
    volume_pool: str,
) -> JoinRequest:
    destinations = parse_hosts(hosts)
    with as_usage_error():
        by_host = parse_address_selectors(selectors, destinations)
        parse_volume_pool(volume_pool)
    return JoinRequest(
        destinations=destinations,
        release=bundle.name,
        allow_downgrade=allow_downgrade,
        manager_count=managers,
        address_selectors=by_host,
        volume_pool=volume_pool,
    )


def _inspect(request: JoinRequest) -> HostInspection:
    echo(f"Checking {', '.join(map(str, request.destinations))} for Shoal {request.release}\n", err=True)
    return inspect_hosts(request.destinations)


def _include_future_managers(session: CliSession, inspection: HostInspection, managers: int | None) -> HostInspection:
    nodes = list_nodes(_require_joinable_cluster(session))
    workers = choose_workers_to_promote(inspection.facts, nodes, managers)
    return include_workers(inspection, workers, saved_context.find_logins(session)) if workers else inspection


def _prepare(request: JoinRequest, inspection: HostInspection, *, dry_run: bool, yes: bool) -> Survey:
    """Check the hosts and have the plan approved. Hosts without any Python get one, so that their network can be checked too."""
    survey = survey_hosts(request, inspection=inspection)
    _show_plan(survey)
    if dry_run:
        raise SilentExit(0)
    if not yes and any(needs_python_archive(plan.facts) for plan in survey.plans):
        require_consent([f"The changes above make hosts trust the packages of {PYTHON_ARCHIVE}."], yes=yes)
    elif survey.firewalls or survey.address_change or any(plan.steps or plan.former_node for plan in survey.plans):
        confirm_plan(yes=yes)
    if without_python := {plan.facts.name: plan.facts for plan in survey.plans if not plan.facts.probe_python}:
        with HostProgress(without_python) as progress:
            progress.run_on_each(
                without_python, lambda f, report: install_python_on_new_host(survey.hosts[f.name], f, report)
            )
        survey = survey_hosts(request, outcome="Only Python was installed.")
        _show_plan(survey)
        if survey.firewalls.keys() & without_python.keys():
            confirm_plan(yes=yes)

    checked = configure_firewalls(request, survey)
    if survey.has_provisional_addresses:
        _show_plan(checked)
        if checked.address_change and checked.address_change != survey.address_change:
            confirm_plan(yes=yes)
    return checked


def _show_plan(survey: Survey) -> None:
    rows = [("HOST", "HOSTNAME", "SYSTEM", "ADDRESS", "ROLE", "CHANGES")]
    for plan in survey.plans:
        facts, role = plan.facts, "manager" if plan.is_manager else "worker"
        system = f"{facts.os_id} {facts.os_version} {facts.architecture}"
        changes = describe_steps(plan)
        if facts.name in survey.firewalls and survey.firewalls[facts.name].commands:
            changes = f"add firewall rules, {changes}" if plan.steps else "add firewall rules"
        rows.append((facts.name, facts.hostname, system, plan.address, role, changes))
    show_plan(rows, survey.warnings)
    if survey.etcd:
        print(escape_control_chars(f"Cluster state: {survey.etcd.location}"), end="\n\n", flush=True)
    if survey.is_development:
        print(f"{DEVELOPMENT_NOTE}\n", flush=True)
    if survey.firewalls:
        print(*map(escape_control_chars, describe_firewall_plans(survey.firewalls)), sep="\n", end="\n\n", flush=True)
    if pools := describe_volume_pools(survey.plans, survey.volume_pool):
        print(f"{pools}\n", flush=True)
    if failures := describe_two_servers(survey.plans, survey.cluster):
        print(*map(escape_control_chars, failures), sep="\n", end="\n\n", flush=True)
    if survey.address_change:
        print(f"{survey.address_change}\n", flush=True)
