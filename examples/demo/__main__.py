"""Runs the cluster demo in a temporary lab, or the single-node demo if this machine cannot host one."""

from __future__ import annotations

import os
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path
from types import FrameType

from examples.demo.console import explain, print_heading, print_success, waiting_for
from examples.demo.failover import DemoLab, FailoverDemo
from examples.lab.layout import Blueprint, Folder, LabError

BLUEPRINT = Blueprint(managers=3, workers=0)
SINGLE_NODE_DEMO = Path(__file__).with_name("single")
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class LabUnsupported(LabError):
    """This machine lacks a kernel feature or a permission that the lab needs."""


def main() -> int:
    started = time.monotonic()
    set_stop_handler(exit_on_signal)
    try:
        run_cluster_demo(Folder.named(f"demo-{os.getpid()}"))
    except LabUnsupported as error:
        print_heading("This machine cannot host three nodes, so the single-node demo runs instead")
        explain(f"Reason: {error}")
        set_stop_handler(signal.SIG_DFL)
        os.execl(SINGLE_NODE_DEMO, SINGLE_NODE_DEMO)
    except (LabError, OSError) as error:
        print(f"\nThe demo failed: {error}", file=sys.stderr)
        return 1
    print_success(f"The demo took {time.monotonic() - started:.0f} s. To explore a cluster yourself, run `make lab`.")
    return 0


def run_cluster_demo(folder: Folder) -> None:
    """Create the lab, run the demo, and remove the lab however the demo ends."""
    print_heading("Shoal demo: a website survives the loss of its server")
    explain("This takes one to two minutes. Ctrl-C stops the demo and removes everything.")
    try:
        FailoverDemo(boot_lab(folder)).run()
        print_heading("Clean up")
    finally:
        set_stop_handler(signal.SIG_IGN)
        DemoLab(folder, BLUEPRINT).down()
        with suppress(OSError):  # the terminal may be closed
            print_success("Removed the nodes, their disks and their network.")


def boot_lab(folder: Folder) -> DemoLab:
    """Boot the hosts without starting Shoal, so that a failure of Shoal is never mistaken for a limit of this machine."""
    try:
        with waiting_for("three simulated machines to boot"):
            lab = DemoLab.up(folder, BLUEPRINT, start=False)
    except BrokenPipeError:
        raise
    except (LabError, OSError) as error:
        raise LabUnsupported(f"a node failed to boot: {summarize_error(error)}") from error
    try:
        lab.outside("ip", "link", "add", "probe", "type", "vxlan", "id", "1", "dstport", "4789")
    except LabError as error:
        raise LabUnsupported(f"networks between nodes need VXLAN: {summarize_error(error)}") from error
    return lab


def summarize_error(error: Exception) -> str:
    """Return the last line of the error, which names the cause."""
    return str(error).splitlines()[-1]


def set_stop_handler(handler: signal._HANDLER) -> None:
    for number in STOP_SIGNALS:
        signal.signal(number, handler)


def exit_on_signal(number: int, _: FrameType | None) -> None:
    set_stop_handler(signal.SIG_IGN)  # a second Ctrl-C must not interrupt the cleanup
    raise SystemExit(128 + number)


if __name__ == "__main__":
    sys.exit(main())
