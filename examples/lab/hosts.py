"""Defines `Lab`, the entry point for creating and removing a lab, selecting hosts and injecting network faults."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Self

from examples.lab.cgroups import LabCgroup
from examples.lab.fault_injector import FaultInjector
from examples.lab.host import REPO, Host, ProcessScope
from examples.lab.layout import DEFAULT_FOLDER, Blueprint, Folder, LabError
from examples.lab.links import OTHERS, Faults, Link, expand_group, links_between
from examples.lab.processes import wait_for_condition
from examples.lab.rack import Rack
from examples.lab.vms.host import VmHost

__all__ = ["REPO", "Host", "Lab", "ProcessScope"]


class Lab:
    """A running lab. `Lab.up` creates one, `Lab.open` opens an existing one, and `down` removes it."""

    host_kind = Host  # the class of hosts that are not virtual machines

    def __init__(self, folder: Folder, blueprint: Blueprint) -> None:
        self.folder = folder
        self.blueprint = blueprint
        self.addresses = blueprint.hosts()
        self.rack = Rack(folder, blueprint.disks)
        self.wires = FaultInjector(folder, self.rack, self.addresses)
        kind = VmHost if blueprint.vms else self.host_kind
        self.hosts = [kind(self, address) for address in self.addresses]

    @classmethod
    def open(cls, folder: Folder) -> Self:
        """Open an existing lab. Raises LabError if there is none."""
        return cls(folder, folder.load())

    @classmethod
    def up(cls, folder: Folder, blueprint: Blueprint, *, start: bool = True) -> Self:
        """Create the lab and boot its hosts; with `start`, also start shoald. Raises LabError after cleaning up."""
        if os.geteuid() != 0:
            raise LabError("the lab must run as root to create namespaces, mounts and network interfaces")
        if folder.blueprint.exists():
            raise LabError(
                f"a lab already exists in {folder.path}: remove it with `lab down`, or use `--name` to create another"
            )
        lab = cls(folder, blueprint)
        folder.path.mkdir(parents=True, exist_ok=True)
        folder.save(blueprint)
        try:
            lab.rack.start(blueprint.disk, [] if blueprint.vms else lab.addresses)
            for host in lab.hosts:
                host.spawn() if start else host.boot()
            for host in lab.hosts if start else ():
                host.wait()
        except BaseException:
            lab.down()
            raise
        return lab

    def down(self) -> None:
        """Stop all processes and remove everything that the lab created. Idempotent, and safe after crashes."""
        self.rack.kill()
        whole = LabCgroup(self.folder.group)
        wait_for_condition(
            lambda: whole.thaw_and_check_empty() and self.rack.process is None,
            "all processes of the lab have exited",
            timeout=20,
        )
        whole.remove()
        for host in self.hosts:
            host.discard()
        self.rack.disks.discard()
        shutil.rmtree(self.folder.path, ignore_errors=True)
        with suppress(OSError):
            DEFAULT_FOLDER.rmdir()  # succeeds only for the last lab

    @property
    def managers(self) -> list[Host]:
        return [host for host in self.hosts if host.is_manager]

    @property
    def workers(self) -> list[Host]:
        return [host for host in self.hosts if not host.is_manager]

    def host(self, name: str) -> Host:
        """Return the host with this name. Raises LabError if there is none."""
        return next(host for host in self.hosts if host.name == expand_group(self.addresses, name)[0])

    def some(self, group: str) -> list[Host]:
        """Return the hosts of a group: "manager1", "manager1,worker2", "workers" or "all". Raises LabError for unknown names."""
        names = expand_group(self.addresses, group)
        return [host for host in self.hosts if host.name in names]

    def each(self, work: Callable[[Host], object], hosts: Iterable[Host] | None = None) -> None:
        """Run `work` on several hosts concurrently. Raises the first error after all have finished."""
        with ThreadPoolExecutor(max_workers=16) as pool:
            for future in [pool.submit(work, host) for host in (self.hosts if hosts is None else hosts)]:
                future.result()

    def load(self, archive: Path) -> None:
        """Load an image archive on every running host."""
        running = [host for host in self.hosts if host.state() == "running"]
        self.each(lambda host: host.docker("load", "--quiet", "-i", str(archive)), running)

    def outside(self, *command: str) -> str:
        """Run a command on the bridge, outside all hosts, and return its output."""
        return self.rack.run(*command)

    # Network faults

    def cut(self, group: str, other: str = OTHERS, *, one_way: bool = False) -> None:
        self._update_faults(lambda faults, links: faults.set(links, cut=True), group, other, one_way)

    def drop(self, group: str, other: str, percent: float, *, one_way: bool = False) -> None:
        """Drop this percentage of packets at random."""
        if not 0 <= percent <= 100:
            raise LabError(f"invalid packet loss {percent:g}: must be between 0 and 100 percent")
        self._update_faults(lambda faults, links: faults.set(links, drop=percent), group, other, one_way)

    def slow(self, group: str, other: str, rate: int, *, one_way: bool = False) -> None:
        """Limit each direction to `rate` bits per second. 0 removes the limit."""
        self._update_faults(lambda faults, links: faults.set(links, rate=rate), group, other, one_way)

    def delay(self, group: str, other: str, milliseconds: float, *, one_way: bool = False) -> None:
        """Add latency in each direction."""
        self._update_faults(lambda faults, links: faults.set(links, delay=milliseconds), group, other, one_way)

    def heal(self, group: str = "all", other: str = "all", *, one_way: bool = False) -> None:
        """Clear the faults on all links, or on those between two groups."""
        self._update_faults(lambda faults, links: faults.heal(links), group, other, one_way)

    def faults(self) -> Faults:
        return self.wires.faults()

    def _update_faults(
        self, change: Callable[[Faults, list[Link]], None], group: str, other: str, one_way: bool
    ) -> None:
        links = links_between(self.addresses, group, other, one_way=one_way)
        self.wires.update(lambda faults: change(faults, links))
