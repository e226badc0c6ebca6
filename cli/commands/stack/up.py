"""Implements `shoal up` and `shoal plan`, which work the same on one machine and on a cluster."""

from __future__ import annotations

import json
import math
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import click

from cli.api.client import DaemonClient
from cli.api.errors import EXIT_INTERRUPTED, CliError, SilentExit
from cli.compose.find import ComposeProject
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.usage import warn_ignored
from cli.session import CliSession
from cli.show.status_area import StatusLines
from cli.stack.addresses import print_service_addresses
from cli.stack.build_flags import BuildFlags
from cli.stack.failure_report import format_failure_report
from cli.stack.logs import StackLogs
from cli.stack.monitor import SHORT_MONITOR_PERIOD, DeployFailed, DeploymentMonitor
from cli.stack.node import DeployTargetNode
from cli.stack.options import (
    origin_yes_option,
    project_options,
    project_options_from,
    remove_orphans_option,
    service_options,
)
from cli.stack.plan import Plan, format_deploy_plan, print_plan_notes
from cli.stack.plan_masking import mask_plan_values, show_values_option
from cli.stack.request import build_deployment
from cli.stack.status import warn_about_unreachable_services, warn_once_started
from cli.stack.target import confirm_project_origin, load_and_announce_project
from cli.stack.teardown import remove_stack
from cli.stack.up_flags import (
    PULL_POLICIES,
    deploy_project,
    override_pull_policy,
    recreate_unchanged_tasks,
    select_without_dependencies,
    stop_after_exit,
)

if TYPE_CHECKING:
    from cli.develop.session import FileWatchSession


EXIT_CHANGES_PENDING = 2  # returned by `shoal plan` if anything would change


@click.command(
    cls=ShoalCommand,
    usage="[SERVICE...]",
    examples=[
        "shoal up",
        "shoal up -d --wait",
        "shoal up --watch",
        "shoal up --scale web=3 web",
        "shoal up -f compose.yaml -f compose.production.yaml -p shop --dry-run",
    ],
)
@project_options
@service_options
@click.option("--build", is_flag=True, help="Build images even if a published one exists")
@click.option("--no-build", is_flag=True, help="Do not build; use published or previously built images")
@click.option("--no-deps", is_flag=True, help="Do not deploy the dependencies of the named services")
@click.option("--pull", type=click.Choice(PULL_POLICIES), help="Override the pull_policy of the services")
@click.option("--quiet-pull", is_flag=True, expose_value=False, help="Accepted for compatibility: nodes pull silently")
@click.option("--force-recreate", is_flag=True, help="Replace tasks even if nothing has changed")
@click.option("--no-recreate", is_flag=True, help="Do not change services that are already deployed; only start them")
@click.option("--no-start", is_flag=True, help="Deploy services without starting them")
@click.option("--abort-on-container-exit", "abort", is_flag=True, help="Stop all services when one of them exits")
@click.option(
    "--exit-code-from",
    default="",
    metavar="SERVICE",
    help="Stop all services when this one exits, and use its exit code",
)
@click.option(
    "-t", "--timeout", type=int, metavar="SECONDS", help="With --abort-on-container-exit, kill tasks after this time"
)
@remove_orphans_option
@click.option(
    "-V", "--renew-anon-volumes", "renew", is_flag=True, help="Recreate the anonymous volumes of replaced tasks"
)
@click.option("-d", "--detach", is_flag=True, help="Run in the background without following the logs")
@click.option("--wait", is_flag=True, help="Wait for all services to converge, without following the logs")
@click.option(
    "--wait-timeout",
    type=int,
    default=0,
    metavar="SECONDS",
    help="Fail if the services do not converge within this time",
)
@click.option("--rm", is_flag=True, help="Remove the stack on Ctrl-C")
@click.option("--dry-run", is_flag=True, help="Only show what would change")
@click.option("--json", "as_json", is_flag=True, help="Print the plan as JSON instead of showing progress")
@show_values_option
@click.option(
    "-w", "--watch", "develop", is_flag=True, help="Watch files and apply the develop.watch rules when they change"
)
@origin_yes_option
@click.pass_obj
def up(
    session: CliSession,
    /,
    build: bool,
    no_build: bool,
    no_deps: bool,
    pull: str | None,
    force_recreate: bool,
    no_recreate: bool,
    no_start: bool,
    abort: bool,
    exit_code_from: str,
    timeout: int | None,
    remove_orphans: bool,
    renew: bool,
    detach: bool,
    wait: bool,
    wait_timeout: int,
    rm: bool,
    dry_run: bool,
    as_json: bool,
    show_values: bool,
    develop: bool,
    yes: bool,
    **given: Any,
) -> None:
    """Builds the images, pushes them to the cluster's registry, deploys the stack and follows its logs.

    Anything that is no longer in the file is removed. Ctrl-C leaves the stack running. If you name services, only they and their
    dependencies are changed.
    """
    if build and no_build:
        raise CliError("--build and --no-build are mutually exclusive")
    if rm and given["names"]:
        raise CliError("--rm removes the whole stack and cannot be combined with service names")
    if develop and (detach or wait or dry_run or as_json):
        raise CliError("--watch cannot be combined with --detach, --wait, --dry-run or --json")
    abort = abort or bool(exit_code_from)
    if abort and (detach or wait or as_json or develop):
        raise CliError(
            "--abort-on-container-exit and --exit-code-from cannot be combined with --detach, --wait, --json or --watch"
        )
    if no_recreate and (force_recreate or renew or dry_run):
        raise CliError("--no-recreate cannot be combined with --force-recreate, --renew-anon-volumes or --dry-run")
    if no_start and (force_recreate or dry_run or wait or abort or develop or rm):
        raise CliError("--no-start cannot be combined with --force-recreate, --dry-run or flags that wait for services")
    project, client = load_and_announce_project(session, project_options_from(session, given)), session.client
    if abort:
        warn_ignored({"--wait-timeout": wait_timeout}, "while waiting for a service to exit")
    else:
        warn_ignored({"--timeout": timeout is not None}, "for updates: set stop_grace_period instead")
    if not (dry_run or as_json):
        warn_ignored({"--show-values": show_values}, "unless you also pass --dry-run or --json")
    if dry_run:
        warn_ignored({"--force-recreate": force_recreate}, "with --dry-run")
    if detach and not wait:
        warn_ignored({"--rm": rm, "--wait-timeout": wait_timeout}, "with --detach unless you also pass --wait")
    if develop:
        warn_ignored({"--wait-timeout": wait_timeout}, "with --watch")
    project = project._replace(keep_orphans=project.keep_orphans and not remove_orphans)
    if no_deps and given["names"]:
        project = select_without_dependencies(client, project, given["names"])
    if pull:
        project = override_pull_policy(project, pull)
    changed = project.only or [*project.compose["services"]]
    if exit_code_from and exit_code_from not in changed:
        raise CliError(f"--exit-code-from: no such service: {exit_code_from} (available: {', '.join(changed)})")
    confirm_project_origin(client, project, prompt=not (yes or dry_run))
    node = DeployTargetNode(client)
    build_flags = BuildFlags(build=build or (develop and not no_build), no_build=no_build, pull=pull)
    if dry_run:
        _print_plan(_compute_plan(node, project, build_flags), as_json=as_json, show_values=show_values)
        return
    watcher = _create_watch_session(client, project, builds=not no_build) if develop else None
    lines, started_at = StatusLines(project.only or project.compose["services"], quiet=as_json), time.time()
    built, build_inputs = _prepare_images(node, project, lines, build_flags)
    body = {**build_deployment(node, project, built), "BuildInputs": build_inputs, "RenewVolumes": renew}
    plan = deploy_project(node, project, body, no_recreate=no_recreate, no_start=no_start)
    if force_recreate:
        recreate_unchanged_tasks(client, plan, given["names"] or changed)
    print_plan_notes(plan)
    if as_json:
        _print_plan(plan, as_json=True, show_values=show_values)
    if no_start:
        lines.finish()
        return
    if detach and not wait:
        monitor = DeploymentMonitor(client, plan)
        with _explaining_failure(client):
            monitor.wait_until_started(lines)
        if not as_json:
            print_service_addresses(node, project.name, changed, include_empty=True)
        warn_about_unreachable_services(client, project.name, monitor.service_names)
        return
    try:
        if watcher:
            print_service_addresses(node, project.name, changed)
            StackLogs(client, project.name, started_at).follow_in_background(DeploymentMonitor(client, plan))
            watcher.run(plan)
            return
        if abort:
            StackLogs(client, project.name, started_at).follow_in_background(DeploymentMonitor(client, plan))
            raise SilentExit(stop_after_exit(client, plan, exit_code_from, timeout))
        wait_only = wait or as_json
        monitor = wait_for_stack(client, plan, lines, timeout=wait_timeout, strict=wait_only)
        if not as_json:
            print_service_addresses(node, project.name, changed)
        if wait_only:
            warn_about_unreachable_services(client, project.name, monitor.service_names)
        else:
            warn_once_started(client, project.name, monitor.service_names)
            StackLogs(client, project.name, started_at).follow(monitor)
    except KeyboardInterrupt:
        lines.finish()
        if rm:
            remove_stack(client, project.name, scope=_removal_scope(project))
        else:
            echo(f"\nStack {project.name} is still running. Run `shoal down -p {project.name}` to remove it.", err=True)
        raise SilentExit(EXIT_INTERRUPTED) from None


def _prepare_images(
    node: DeployTargetNode, project: ComposeProject, lines: StatusLines, flags: BuildFlags
) -> tuple[dict[str, tuple[str, str]], dict[str, str]]:
    """Return the built (image, digest) and the digest of the build inputs, each by service."""
    if not any(service.get("build") for service in project.compose["services"].values()):
        return {}, {}  # importing the build client would add a tenth to the time of a deploy that changes nothing
    from cli.stack.image_sources import prepare_project_images

    return prepare_project_images(node, project, lines, flags)


def _removal_scope(project: ComposeProject) -> dict[str, str]:
    """Limit `up --rm` to the services that were deployed from this directory."""
    services = ",".join(project.compose["services"])
    return {"directory": project.files.directory, "services": services} if project.keep_orphans else {}


def _create_watch_session(client: DaemonClient, project: ComposeProject, *, builds: bool) -> FileWatchSession:
    from cli.develop.session import FileWatchSession

    return FileWatchSession(client, project, builds=builds)


def wait_for_stack(
    client: DaemonClient, plan: Plan, lines: StatusLines, *, timeout: int = 0, strict: bool = True
) -> DeploymentMonitor:
    """Wait for a deployment's services to converge.

    Raises CliError if an update fails or, with `strict`, if any service does. Without `strict`, new tasks are monitored only
    briefly, because their logs are shown next.
    """
    monitor = DeploymentMonitor(client, plan, max_monitor_period=math.inf if strict else SHORT_MONITOR_PERIOD)
    with _explaining_failure(client):
        monitor.wait_until_converged(lines, timeout=timeout, strict=strict)
    return monitor


@contextmanager
def _explaining_failure(client: DaemonClient) -> Iterator[None]:
    try:
        yield
    except DeployFailed as failed:
        raise CliError(format_failure_report(client, failed)) from None


@click.command(
    cls=ShoalCommand,
    usage="[SERVICE...]",
    examples=["shoal plan", "shoal plan --json", "shoal plan; [ $? = 2 ] && echo 'shoal up would change something'"],
)
@project_options
@service_options
@click.option("--json", "as_json", is_flag=True, help="Print the plan as JSON")
@show_values_option
@click.pass_obj
def plan(session: CliSession, /, as_json: bool, show_values: bool, **given: Any) -> None:
    """Does not build or change anything. Exits with 2 if there are pending changes."""
    project = load_and_announce_project(session, project_options_from(session, given))
    confirm_project_origin(session.client, project, prompt=False)
    result = _compute_plan(DeployTargetNode(session.client), project, BuildFlags())
    _print_plan(result, as_json=as_json, show_values=show_values)
    if result["Changed"]:
        raise SilentExit(EXIT_CHANGES_PENDING)


def _compute_plan(node: DeployTargetNode, project: ComposeProject, flags: BuildFlags) -> Plan:
    from cli.stack.image_sources import plan_without_building

    return plan_without_building(node, project, flags)


def _print_plan(plan: Plan, *, as_json: bool, show_values: bool) -> None:
    if not show_values:
        plan = mask_plan_values(plan)
    if as_json:
        print(json.dumps(plan, indent=2, ensure_ascii=False))
        return
    print_plan_notes(plan)
    print(*format_deploy_plan(plan), sep="\n")
