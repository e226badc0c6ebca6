"""Implements `shoald setup`, which sets this host up as a node or undoes the setup. Without --yes, it only prints the plan."""

from __future__ import annotations

import argparse
import os
import shlex
import sys
from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace

from common.development import DEVELOPMENT_NOTE
from common.errors import ShoalError
from common.installation import read_declared_root
from common.settings import DEFAULT_GROUP, DaemonSettings
from common.volume_pool import AUTO, VOLUME_POOL_HELP, describe_unmounted_pool, parse_volume_pool
from shoal.development import check_can_be_development_node
from shoal.install import docker_shim, firewall, service, steps
from shoal.install.development import choose_development_pool, plan_dev_setting
from shoal.install.forwarding import plan_closed_forwarding
from shoal.install.single_node_stacks import check_stacks_run_without_dev
from shoal.install.teardown import plan_teardown
from shoal.live_upgrade import check_live_upgrade, find_last_version
from shoal.settings import load_settings, read_configured_settings
from worker.volumes.pool.layout import VolumePoolLayout

_INSTALLED_MESSAGE = (
    "Shoal is running. Try `shoal info`. To use it without sudo, add a user to its group, which grants root-level "
    f"privileges:\n  usermod --append --groups {DEFAULT_GROUP} NAME"
)


def main(argv: Sequence[str]) -> int:
    """Run the setup. If a step fails, print the error and return 1; completed steps stay, and the next run continues from there."""
    args = _parse_arguments(argv)
    try:
        plan = _plan_steps(args)
        if not args.remove and _read_resulting_settings(args).dev:
            _print_line(DEVELOPMENT_NOTE)
        if not args.yes:
            _print_plan(plan, argv, installs=not (args.remove or args.firewall or args.docker_command))
            return 0
        if os.geteuid() != 0:
            raise ShoalError("setup must run as root")
        for step in plan:
            _print_line(f"+ {step.description}")
            step.run()
    except (ShoalError, OSError) as error:
        sys.stderr.write(f"shoald: {error}\n")
        return 1
    _print_result(args)
    return 0


def _print_result(args: argparse.Namespace) -> None:
    if args.docker_command:
        _print_line(_describe_docker_command())
    elif args.firewall:
        _print_line("Shoal's firewall rules are removed." if args.remove else "Shoal's firewall rules are in place.")
    elif args.teardown:
        _print_line("Shoal is stopped, and its data is deleted." if args.delete_data else _describe_kept_data())
    elif args.remove:
        _print_line(f"Running containers were not stopped, and all data remains in {read_declared_root()}.")
    else:
        _warn_about_skipped_packages()
        _print_line(_INSTALLED_MESSAGE if steps.SYSTEMD_RUN_DIR.is_dir() else _no_systemd_message())


def _describe_docker_command() -> str:
    client = docker_shim.find_packaged_client()
    if not client:
        return "`docker` runs Shoal's client."
    return f"`docker` still runs {client}. Unless Docker Engine is installed, it reaches Shoal once shoald restarts."


def _describe_kept_data() -> str:
    message = "Shoal is stopped, and its data is kept."
    root = load_settings([])[0].root
    return f"{message} {describe_unmounted_pool(str(root))}" if VolumePoolLayout(root).has_pool() else message


def _plan_steps(args: argparse.Namespace) -> list[steps.SetupStep]:
    if args.teardown and (args.firewall or not args.remove):
        raise ShoalError("--teardown requires --remove, and cannot be combined with --firewall")
    if args.delete_data and not args.teardown:
        raise ShoalError("--delete-data requires --remove --teardown")
    if args.docker_command:
        return [*steps.plan_docker_command()]
    if args.firewall and args.remove:
        return [*firewall.plan_removal()]
    if args.firewall:
        return [*firewall.plan_rules(outbound_only=read_configured_settings().dev)]
    if args.remove:
        teardown = plan_teardown(load_settings([])[0], delete_data=args.delete_data) if args.teardown else ()
        return [*steps.plan_uninstall(), *(() if args.no_firewall else firewall.plan_removal()), *teardown]
    return _plan_installation(args)


def _plan_installation(args: argparse.Namespace) -> list[steps.SetupStep]:
    settings = _read_resulting_settings(args)
    check_live_upgrade(settings)
    check_can_be_development_node(settings)
    was_dev = read_configured_settings().dev
    if was_dev and not settings.dev:
        check_stacks_run_without_dev(settings)
    volume_pool = choose_development_pool(args.volume_pool) if settings.dev else args.volume_pool
    plan = [
        *plan_dev_setting(args.dev, is_set=was_dev),
        *(plan_closed_forwarding(settings.root) if args.close_forwarding else ()),
        *firewall.plan_initial_rules(opt_out=args.no_firewall, outbound_only=settings.dev),
        *steps.plan_install(volume_pool, has_data=bool(find_last_version(settings.root))),
    ]
    if steps.SYSTEMD_RUN_DIR.is_dir() and not args.no_wait:
        plan.append(steps.SetupStep("wait for shoald to respond", partial(service.wait_for_daemon, settings)))
    return plan


def _read_resulting_settings(args: argparse.Namespace) -> DaemonSettings:
    settings = read_configured_settings()
    return settings if args.dev is None else replace(settings, dev=args.dev)


def _parse_arguments(argv: Sequence[str]) -> argparse.Namespace:
    parser = _parser()
    args = parser.parse_args(argv)
    try:
        parse_volume_pool(args.volume_pool)
    except ValueError as error:
        parser.error(str(error))
    if args.volume_pool != AUTO and (args.remove or args.firewall):
        parser.error("--volume-pool cannot be combined with --remove or --firewall")
    if args.dev is not None and (args.remove or args.firewall):
        parser.error("--dev and --no-dev cannot be combined with --remove or --firewall")
    if args.close_forwarding and (args.remove or args.firewall or args.docker_command):
        parser.error("--close-forwarding cannot be combined with --remove, --firewall or --docker-command")
    if args.docker_command and (args.remove or args.dev is not None or args.volume_pool != AUTO):
        parser.error("--docker-command can be combined only with --yes")
    return args


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="shoald setup",
        description=(
            "Set up this host as a Shoal node: install the required packages, create the group and the systemd "
            "unit, raise kernel limits, and allow Shoal's traffic in the firewall."
        ),
    )
    parser.add_argument("--yes", action="store_true", help="Apply the changes (default: only show them)")
    parser.add_argument(
        "--remove",
        action="store_true",
        help="Remove the systemd unit, the group, the sysctl file and the firewall rules, but keep all data",
    )
    parser.add_argument(
        "--dev",
        action=argparse.BooleanOptionalAction,
        help="Make this a development node, such as a laptop, or a regular node again (default: keep the current choice)",
    )
    parser.add_argument(
        "--close-forwarding",
        action="store_true",
        help="Stop routing from this node's uplinks to other hosts, as on a new installation",
    )
    parser.add_argument("--volume-pool", default=AUTO, metavar="POOL", help=VOLUME_POOL_HELP)
    parser.add_argument(
        "--teardown",
        action="store_true",
        help="With --remove, also stop all containers, and remove their networks and mounts",
    )
    parser.add_argument(
        "--delete-data", action="store_true", help="With --teardown, delete all volumes, images and cluster state"
    )
    # For an upgrade or a repair over SSH, which watches the node itself, within its own timeout.
    parser.add_argument("--no-wait", action="store_true", help=argparse.SUPPRESS)
    scope = parser.add_mutually_exclusive_group()
    scope.add_argument(
        "--firewall", action="store_true", help="Only add the firewall rules, or with --remove, only remove them"
    )
    scope.add_argument("--no-firewall", action="store_true", help="Leave the firewall unchanged")
    scope.add_argument(
        "--docker-command", action="store_true", help="Only make `docker` run Shoal's client, as on a new installation"
    )
    return parser


def _print_plan(plan: Sequence[steps.SetupStep], argv: Sequence[str], *, installs: bool) -> None:
    if installs and (missing := steps.list_missing_requirements()):
        _print_line("Missing dependencies:")
        for requirement in missing:
            _print_line(f"  {requirement.name:18}{requirement.purpose}")
    if installs and (owner := steps.shoald_path().stat().st_uid):
        _print_line(
            f"Warning: {steps.shoald_path()} is owned by user {owner}, who can gain root by modifying it. Install Shoal as root instead."
        )
    if plan:
        _print_line(
            f"No changes were made. Run `{steps.shoald_path()} setup {shlex.join([*argv, '--yes'])}` as root to apply these steps:"
        )
        for step in plan:
            _print_line(f"  {step.description}")
    else:
        _print_line("Nothing to do.")
    if installs and not steps.SYSTEMD_RUN_DIR.is_dir():
        _print_line(_no_systemd_message())


def _warn_about_skipped_packages() -> None:
    for requirement in steps.list_missing_requirements():
        _print_line(
            f"Warning: {requirement.name} ({requirement.purpose}) is not available in this host's package repositories. "
            f"Enable one that has it, such as {requirement.rhel_repository or 'EPEL'} on RHEL, and run the setup again."
        )


def _no_systemd_message() -> str:
    return f"systemd is not running on this host: configure your init system to run {steps.shoald_path()} as root."


def _print_line(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()  # before the next subprocess writes its output
