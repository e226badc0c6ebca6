"""Applies network faults on the rack's bridge, using nftables, tc and the delay process."""

from __future__ import annotations

import fcntl
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

import msgspec

from common.fs.durable import write_file_atomically
from examples.lab.host import REPO
from examples.lab.layout import Folder, HostAddress
from examples.lab.links import TAP, Faults
from examples.lab.processes import Process
from examples.lab.rack import Rack


class FaultInjector:
    """Manages the network faults of one lab. Several processes can change them concurrently."""

    def __init__(self, folder: Folder, rack: Rack, hosts: Sequence[HostAddress]) -> None:
        self.folder = folder
        self.rack = rack
        self.hosts = hosts

    def faults(self) -> Faults:
        try:
            return msgspec.json.decode(self.folder.faults.read_bytes(), type=Faults)
        except FileNotFoundError:
            return Faults()

    def update(self, change: Callable[[Faults], None]) -> None:
        """Modify the faults. They are in effect when this returns. Raises LabError."""
        with self._locked():
            faults = self.faults()
            change(faults)
            write_file_atomically(self.folder.faults, msgspec.json.encode(faults), durable=False)
            self._enforce(faults)

    def reapply(self) -> None:
        """Apply any existing faults again, so that they cover a new port."""
        with self._locked():
            if (faults := self.faults()).entries:
                self._enforce(faults)

    def _enforce(self, faults: Faults) -> None:
        if faults.has_delays():
            self._reload_delayer()
        ports = self.rack.ports() if faults.has_delays() else []
        self.rack.run("nft", "-f", "-", stdin=faults.nft_ruleset(self.hosts, ports))
        commands = self.rack.command("tc", "-force", "-batch", "-")
        subprocess.run(commands, input=faults.tc_commands(self.hosts), text=True, capture_output=True, check=False)

    def _reload_delayer(self) -> None:
        """Make the delay process reload its delays, or start it if it is not running."""
        process = Process.load(self.folder.delayer)
        if process is not None:
            process.send_signal(signal.SIGHUP)
            return
        delayer = ["env", f"PYTHONPATH={REPO}", sys.executable, "-m", "examples.lab.delay", str(self.folder.path)]
        self.rack.spawn(*delayer, output=self.folder.path / "delay.log").save(self.folder.delayer)
        self.rack.run("ip", "link", "set", TAP, "up")

    @contextmanager
    def _locked(self) -> Iterator[None]:
        with open(self.folder.lock, "w") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            yield
