"""Plans the setup's `--close-forwarding`. On a new node whose forwarding is off, the daemon makes that choice itself."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from pathlib import Path

from common.errors import Conflict
from shoal.directory_lock import ROOT_MODE
from shoal.install.steps import SetupStep
from worker.network.firewall.closed_forwarding import (
    IP_VERSIONS,
    close_forwarding,
    read_closed_forwarding,
    record_turned_on,
)
from worker.network.firewall.declared_forwarding import list_declared_versions
from worker.network.kernel.links import IP_FORWARDING_SYSCTLS


def plan_closed_forwarding(root: Path) -> Iterator[SetupStep]:
    """Raises Conflict if the host's sysctl files would keep it open."""
    if declared := list_declared_versions():
        names = " and ".join(IP_FORWARDING_SYSCTLS[version].replace("/", ".") for version in sorted(declared))
        raise Conflict(
            "cannot close forwarding, because a sysctl file makes this host a router: remove the line that sets "
            f"{names} from /etc/sysctl.conf or sysctl.d, and run the command again"
        )
    if read_closed_forwarding(root).turned_on != IP_VERSIONS:
        yield SetupStep("drop new connections that arrive on an uplink for another host", partial(_close, root))


def _close(root: Path) -> None:
    root.mkdir(mode=ROOT_MODE, parents=True, exist_ok=True)
    close_forwarding(root)
    record_turned_on(root, IP_VERSIONS)  # the request holds even if another program turned forwarding on
