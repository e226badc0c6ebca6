"""Implements `shoald setup`, which sets this host up as a node or undoes the setup. Without --yes, it only prints the plan."""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Sequence

from common.errors import ShoalError
from common.host import requirements
from common.settings import DEFAULT_GROUP, DEFAULT_ROOT
from shoal.install import steps

_INSTALLED_MESSAGE = (
    "Shoal is running. Try `shoal info`. To use it without sudo, add a user to its group, which grants root-level "
    f"privileges:\n  usermod --append --groups {DEFAULT_GROUP} NAME"
)
_REMOVED_MESSAGE = f"Running containers were not stopped, and all data remains in {DEFAULT_ROOT}."


def main(argv: Sequence[str]) -> int:
    """Run the setup. If a step fails, print the error and return 1; completed steps stay, and the next run continues from there."""
    args = _parser().parse_args(argv)
    try:
        plan = [*(steps.plan_uninstall() if args.remove else steps.plan_install())]
        if not args.yes:
            _print_plan(plan, remove=args.remove)
            return 0
        if os.geteuid() != 0:
            raise ShoalError("setup must run as root")
        for step in plan:
            _print_line(f"+ {step.description}")
            step.run()
    except (ShoalError, OSError) as error:
        sys.stderr.write(f"shoald: {error}\n")
        return 1
    if not args.remove:
        _warn_about_skipped_packages()
    _print_line(
        _REMOVED_MESSAGE
        if args.remove
        else _INSTALLED_MESSAGE
        if steps.SYSTEMD_RUN_DIR.is_dir()
        else _no_systemd_message()
    )
    return 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="shoald setup",
        description=(
            "Set up this host as a Shoal node: install the required packages, create the group and the systemd "
            "unit, and raise kernel limits."
        ),
    )
    parser.add_argument("--yes", action="store_true", help="Apply the changes (default: only show them)")
    parser.add_argument(
        "--remove",
        action="store_true",
        help="Remove the systemd unit, the group and the sysctl file, but keep all data",
    )
    return parser


def _print_plan(plan: Sequence[steps.SetupStep], *, remove: bool) -> None:
    if not remove and (missing := requirements.missing_requirements()):
        _print_line("Missing dependencies:")
        for requirement in missing:
            _print_line(f"  {requirement.name:18}{requirement.purpose}")
    if not remove and (owner := steps.shoald_path().stat().st_uid):
        _print_line(
            f"Warning: {steps.shoald_path()} is owned by user {owner}, who can gain root by modifying it. Install Shoal as root instead."
        )
    if plan:
        _print_line(
            f"No changes were made. Run `{steps.shoald_path()} setup {'--remove ' if remove else ''}--yes` as root to apply these steps:"
        )
        for step in plan:
            _print_line(f"  {step.description}")
    else:
        _print_line("Nothing to do.")
    if not remove and not steps.SYSTEMD_RUN_DIR.is_dir():
        _print_line(_no_systemd_message())


def _warn_about_skipped_packages() -> None:
    for requirement in requirements.missing_requirements():
        _print_line(
            f"Warning: {requirement.name} ({requirement.purpose}) is not available in this host's package repositories. "
            "Enable one that has it, such as EPEL on RHEL, and run the setup again."
        )


def _no_systemd_message() -> str:
    return f"systemd is not running on this host: configure your init system to run {steps.shoald_path()} as root."


def _print_line(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()  # before the next subprocess writes its output
