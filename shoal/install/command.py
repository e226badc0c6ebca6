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

_INSTALLED_MESSAGE = f"""Shoal runs: try `shoal info`. Members of its group can use it without being root, and have the same rights as root:
  usermod --append --groups {DEFAULT_GROUP} NAME"""
_REMOVED_MESSAGE = f"Running containers continue, and all data stays in {DEFAULT_ROOT}."


def main(argv: Sequence[str]) -> int:
    """Run the setup. If a step fails, print the error and return 1; completed steps stay, and the next run continues from there."""
    args = _parser().parse_args(argv)
    try:
        plan = [*(steps.plan_removal() if args.remove else steps.plan_install())]
        if not args.yes:
            _print_plan(plan, remove=args.remove)
            return 0
        if os.geteuid() != 0:
            raise ShoalError("setup needs root")
        for step in plan:
            _print_line(f"+ {step.text}")
            step.do()
    except (ShoalError, OSError) as error:
        sys.stderr.write(f"shoald: {error}\n")
        return 1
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
        description="Make this machine a node: the programs that Shoal needs, the group that may use it, its systemd unit, and limits of "
        "the kernel.",
    )
    parser.add_argument("--yes", action="store_true", help="do it; without this flag, only show what would be done")
    parser.add_argument(
        "--remove", action="store_true", help="remove the unit, the group and what raises the limits; all data stays"
    )
    return parser


def _print_plan(plan: Sequence[steps.SetupStep], *, remove: bool) -> None:
    if not remove and (missing := requirements.missing_requirements()):
        _print_line("Missing on this machine:")
        for requirement in missing:
            _print_line(f"  {requirement.name:18}{requirement.purpose}")
    if not remove and (owner := steps.shoald_path().stat().st_uid):
        _print_line(
            f"{steps.shoald_path()} belongs to user {owner}, who can become root by changing it: better install Shoal as root."
        )
    if plan:
        _print_line(
            f"Nothing is done yet. `{steps.shoald_path()} setup {'--remove ' if remove else ''}--yes`, as root, does:"
        )
        for step in plan:
            _print_line(f"  {step.text}")
    else:
        _print_line("Nothing is left to do.")
    if not remove and not steps.SYSTEMD_RUN_DIR.is_dir():
        _print_line(_no_systemd_message())


def _no_systemd_message() -> str:
    return f"This machine has no systemd: let its own init run {steps.shoald_path()}, as root."


def _print_line(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()  # before the next subprocess writes its output
