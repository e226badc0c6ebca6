"""Defines a lab's names, addresses and directories, and its configuration file."""

from __future__ import annotations

import hashlib
import re
from pathlib import Path

import msgspec

from common.fs.durable import write_file_atomically

DEFAULT_FOLDER = Path("/run/shoal-lab")
BRIDGE = "lab0"
OUTSIDE = "10.77.0.1"  # the bridge's address, used by clients outside all hosts
OUTSIDE6 = "fd77::1"
OUTSIDE_MAC = "02:6c:61:62:00:01"  # otherwise the bridge uses a port's address, which changes with the hosts
PRIVATE_GATEWAY = "192.168.77.1"  # the router of a host behind NAT
_MAX_HOSTS_PER_ROLE = 80


class LabError(Exception):
    """An error for the lab's user, which states what failed and what to do."""


class VmConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The configuration of hosts that are virtual machines. Paths are absolute."""

    image: str  # directory of a built image
    disks: str  # directory for the machines' disks
    accelerator: str  # QEMU's -accel
    memory: int = 320  # MiB per machine
    cpus: int = 1


class Blueprint(msgspec.Struct, frozen=True, kw_only=True):
    """A lab's configuration, stored in its directory as lab.json."""

    managers: int = 3
    workers: int = 2
    disk: int = 1 << 30  # bytes per host
    disks: str = ""  # a directory on a real disk, or "" to keep disks in memory
    flags: list[str] = []  # passed to every shoald
    clocks: bool = False  # whether each host has an adjustable clock
    boot_ids: bool = False  # whether each boot has its own boot ID; user namespaces then cannot mount /proc
    changed_addresses: dict[str, int] = {}  # the last byte by host name, after `Host.change_address`
    vms: VmConfig | None = None  # None for namespace hosts

    def hosts(self) -> list[HostAddress]:
        """Return all hosts, managers first. Raises LabError if there are too many."""
        for role, count in (("managers", self.managers), ("workers", self.workers)):
            if not 0 <= count <= _MAX_HOSTS_PER_ROLE:
                raise LabError(f"invalid number of {role} {count}: must be between 0 and {_MAX_HOSTS_PER_ROLE}")
        managers = [HostAddress(f"manager{n}", n, 10 + n) for n in range(1, self.managers + 1)]
        workers = [HostAddress(f"worker{n}", self.managers + n, 100 + n) for n in range(1, self.workers + 1)]
        return [
            msgspec.structs.replace(host, last=self.changed_addresses.get(host.name, host.last))
            for host in managers + workers
        ]


class HostAddress(msgspec.Struct, frozen=True):
    """A host's name and addresses on the bridge. `number` counts all hosts from 1."""

    name: str
    number: int
    last: int  # last byte of the address

    @property
    def ip(self) -> str:
        return f"10.77.0.{self.last}"

    @property
    def private_ip(self) -> str:
        """The host's own address while it is behind NAT."""
        return f"192.168.77.{self.last}"

    @property
    def ip6(self) -> str:
        return f"fd77::{self.last}"

    @property
    def mac(self) -> str:
        """The MAC address, which is stable across power cuts like a real machine's."""
        return f"02:6c:61:62:00:{self.last:02x}"

    @property
    def is_manager(self) -> bool:
        return self.name.startswith("manager")


class Folder:
    """The paths of one lab's files. They hold all its state on the machine, except for its cgroups."""

    def __init__(self, path: Path) -> None:
        self.path = path

    @classmethod
    def named(cls, name: str, parent: Path = DEFAULT_FOLDER) -> Folder:
        """Return the directory of the lab with this name. Raises LabError for an invalid name."""
        if not re.fullmatch(r"[a-z0-9][a-z0-9-]{0,30}", name):
            raise LabError(
                f"invalid lab name {name!r}: use up to 31 lowercase letters, digits and dashes, starting with a letter or digit"
            )
        return cls(parent.absolute() / name)

    @property
    def group(self) -> str:
        """The name of the hosts' parent cgroup in every hierarchy."""
        return f"shoal-lab-{self.path.name}-{hashlib.sha256(str(self.path).encode()).hexdigest()[:6]}"

    @property
    def blueprint(self) -> Path:
        return self.path / "lab.json"

    @property
    def rack(self) -> Path:
        """The file that identifies the rack's init process."""
        return self.path / "rack.json"

    @property
    def delayer(self) -> Path:
        """The file that identifies the delay process, which starts with the first delay."""
        return self.path / "delay.json"

    @property
    def faults(self) -> Path:
        return self.path / "faults.json"

    @property
    def lock(self) -> Path:
        return self.path / "lock"

    @property
    def image(self) -> Path:
        return self.path / "hello-base.tar"

    def disk(self, host: str) -> Path:
        """Return the mount point of a host's disk, which is visible only in the rack."""
        return self.path / "disks" / host

    def host(self, name: str) -> Path:
        return self.path / "hosts" / name

    def save(self, blueprint: Blueprint) -> None:
        write_file_atomically(self.blueprint, msgspec.json.encode(blueprint), durable=False)

    def load(self) -> Blueprint:
        """Read the lab's blueprint. Raises LabError if there is no lab."""
        try:
            return msgspec.json.decode(self.blueprint.read_bytes(), type=Blueprint)
        except FileNotFoundError:
            raise LabError(f"no lab found in {self.path}: run `lab up` to create one") from None
