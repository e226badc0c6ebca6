"""Implements the `lab` command. Each subcommand finds the lab by --dir and --name and calls a method of `Lab` or `Host`.

* examples/lab/commands/base.py: global options and shared definitions
* examples/lab/commands/general.py: creating, removing and inspecting the lab
* examples/lab/commands/lifecycle.py: stopping and starting hosts
* examples/lab/commands/faults.py: fault injection
"""

from __future__ import annotations

import sys

import click

from examples.lab.commands import faults, general, lifecycle  # noqa: F401 - they add their commands to `root`, in this order
from examples.lab.commands.base import root
from examples.lab.layout import LabError


def main() -> int:
    """Run the command line. The exit code is 0 on success, 1 on failure, and 2 for a usage error."""
    try:
        root(prog_name="lab", standalone_mode=False)
    except (LabError, OSError) as error:
        print(f"lab: {error}", file=sys.stderr)
        return 1
    except click.exceptions.Exit as ended:
        return ended.exit_code
    except click.Abort:
        return 130
    except click.ClickException as error:
        error.show()
        return 2
    return 0
