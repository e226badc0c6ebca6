"""Controls one lab host: runs commands in it and manages its power, daemons and disk."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
import time
import uuid
from pathlib import Path
from typing import TYPE_CHECKING, Literal

import msgspec

from examples.lab import cgroups, clock
from examples.lab.cgroups import LabCgroup
from examples.lab.layout import HostAddress, LabError
from examples.lab.nat import NatKind, nat_setup_script
from examples.lab.processes import Process, read_log_tail, run, wait_for_condition
from examples.lab.profiles.conditions import PROFILES, configure_host
from examples.lab.rack import spawn_detached

if TYPE_CHECKING:
    from examples.lab.hosts import Lab

REPO = Path(__file__).resolve().parents[2]
SOCKET = "/run/shoal/shoal.sock"
_STAND_IN_DIRECTORY = "run/lab-bin"  # relative to a host's root; first in the daemon's PATH
_EXIT_GRACE_PERIOD = 0.5  # seconds without a shoald process after which it counts as exited
_HIDE_DOCKER_CLIENT = """
for file in /usr/local/bin/docker /usr/bin/docker; do
    if [ -f "$file" ]; then mount --bind /dev/null "$file"; fi
done
"""
ProcessScope = Literal["all", "shoald", "manager"]
State = Literal["off", "on", "running", "frozen"]


class Host:
    """Controls one host, which is off (after a power cut), on (without shoald), running (with shoald) or frozen."""

    def __init__(self, lab: Lab, address: HostAddress) -> None:
        self.lab = lab
        self.address = address
        self.name = address.name
        self.is_manager = address.is_manager
        self.folder = lab.folder.host(address.name)
        self.log = self.folder / "shoald.log"
        self._nat_script = self.folder / "nat.sh"
        self._profile_file = self.folder / "profile"
        self._no_docker_client_file = self.folder / "no-docker-client"
        self._disk_snapshot = self.folder / "disk-snapshot"
        self.group = LabCgroup(lab.folder.group, address.name)

    def __repr__(self) -> str:
        return f"<Host {self.name} {self.state()}>"

    @property
    def ip(self) -> str:
        return self.address.ip

    @property
    def ip6(self) -> str:
        return self.address.ip6

    @property
    def private_ip(self) -> str:
        return self.address.private_ip

    @property
    def profile(self) -> str:
        """The name of the host's profile, or "" if it has none."""
        return self._profile_file.read_text() if self._profile_file.exists() else ""

    @property
    def init(self) -> Process | None:
        """The first process of the host's PID namespace, or None if it is off."""
        return Process.load(self.folder / "init.json")

    @property
    def shoald(self) -> Process | None:
        return self._find_process("daemon")

    @property
    def manager(self) -> Process | None:
        """The manager process, a child of shoald."""
        return self._find_process("manager")

    def _find_process(self, word: str) -> Process | None:
        """Return the oldest matching process, since a forked child has its parent's command line until it execs."""
        found = (process for process in self.group.direct_processes() if _runs_subcommand(process, word))
        return min(found, key=lambda process: process.started, default=None)

    @property
    def root(self) -> Path:
        """The path of the host's root file system. Raises LabError if it is off."""
        return Path(f"/proc/{self._require_init().pid}/root")

    @property
    def disk(self) -> Path:
        """The path of the host's disk, even while it is off. Its directory `shoal` is the host's /var/lib/shoal."""
        return Path(f"/proc/{self.lab.rack.require_init().pid}/root{self.lab.folder.disk(self.name)}")

    @property
    def search_path(self) -> str:
        """The daemon's PATH."""
        return f"/{_STAND_IN_DIRECTORY}:{os.environ['PATH']}"

    @property
    def url(self) -> str:
        """The URL of the host's Docker API, for clients on this machine."""
        return f"unix://{self.root}{SOCKET}"

    def state(self) -> State:
        if self.init is None:
            return "off"
        if self.group.is_frozen():
            return "frozen"
        return "running" if self.shoald else "on"

    def _require_init(self) -> Process:
        process = self.init
        if process is None:
            raise LabError(f"{self.name} is off: run `lab start {self.name}` to boot it")
        return process

    # Running commands

    def command(self, *command: str) -> list[str]:
        """Return a command line that runs `command` as a process of this host, in its root directory."""
        target = f"--target={self._require_init().pid}"
        enter = ["nsenter", target, "--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup", "--wd=/", "--"]
        return self.group.wrap_command(*enter, *command)

    def run(self, *command: str, stdin: str | None = None, timeout: float = 120) -> str:
        """Run a command in the host and return its output. Raises LabError on failure."""
        return run(*self.command(*command), stdin=stdin, timeout=timeout)

    def docker(self, *arguments: str, stdin: str | None = None, timeout: float = 120) -> str:
        """Run the docker CLI against this host's daemon and return its output. Raises LabError on failure."""
        return run("docker", "-H", self.url, *arguments, stdin=stdin, timeout=timeout)

    def shoal(self, *arguments: str, stdin: str | None = None, timeout: float = 120) -> str:
        """Run the shoal CLI against this host's daemon and return its output. Raises LabError on failure."""
        return run(sys.executable, "-m", "shoal", "-H", self.url, *arguments, stdin=stdin, timeout=timeout)

    # Lifecycle

    def boot(self) -> None:
        """Power the host on if it is off."""
        if self.init is not None:
            return
        disk = self.lab.folder.disk(self.name)
        self.folder.mkdir(parents=True, exist_ok=True)
        self.group.remove()  # cgroups do not survive a reboot
        self.group.create()
        hosts = self.folder / "hosts"
        hosts.write_text("".join(f"{host.ip} {host.name}\n{host.ip6} {host.name}\n" for host in self.lab.addresses))
        boot = [sys.executable, "-I", "-S", str(REPO / "examples/lab/boot.py"), self.name, str(disk), str(disk.parent)]
        boot += [str(REPO), str(hosts), json.dumps(cgroups.cgroup_mounts())]
        unshare = ["unshare", "--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup", "--fork", "--"]
        inside = ["setsid", "--fork", *unshare, *boot]
        rack = self.lab.rack.require_init()
        enter = ["nsenter", f"--target={rack.pid}", "--mount", "--net", "--pid", "--", *inside]
        init = spawn_detached(self.group.wrap_command(*enter, leaf=False), self.folder / "boot.log")
        init.save(self.folder / "init.json")
        self.group.enable_controllers()
        self.lab.rack.connect_host(self.address, init)
        self.lab.wires.reapply()
        if self._nat_script.exists():
            self.run("sh", stdin=self._nat_script.read_text())
        if self.profile:
            configure_host(self, self.profile)
        if self._no_docker_client_file.exists():
            self.run("sh", "-ec", _HIDE_DOCKER_CLIENT)
        if self.lab.blueprint.boot_ids:
            (self.root / "run/boot-id").write_text(f"{uuid.uuid4()}\n")
            self.run("mount", "--bind", "/run/boot-id", "/proc/sys/kernel/random/boot_id")

    def change_address(self, last_byte: int) -> None:
        """Cut the power, and give the host the address 10.77.0.`last_byte` from its next boot. Raises LabError."""
        taken = {address.last for address in self.lab.addresses}
        if last_byte in taken or not 1 < last_byte < 255:
            raise LabError(f"cannot use {last_byte} as the last byte of an address: choose a free one from 2 to 254")
        self.kill()

        position = self.lab.addresses.index(self.address)
        self.address = msgspec.structs.replace(self.address, last=last_byte)
        self.lab.addresses[position] = self.address
        self.lab.blueprint.changed_addresses[self.name] = last_byte
        self.lab.folder.save(self.lab.blueprint)

    def put_behind_nat(self, kind: NatKind) -> None:
        """Move `ip` to a NAT router and give the host `private_ip`. This lasts until the lab is removed. Raises LabError."""
        if self.lab.blueprint.vms:
            raise LabError("NAT is not available for virtual machines: create the lab without --vms")
        if self._nat_script.exists():
            raise LabError(f"{self.name} is already behind NAT")
        script = nat_setup_script(self.address, kind)
        self.run("sh", stdin=script)
        self._nat_script.write_text(script)

    def apply_profile(self, name: str) -> None:
        """Give a new host the conditions of a profile. This lasts until the lab is removed. Raises LabError."""
        if name not in PROFILES:
            raise LabError(f"unknown profile {name!r}: choose one of {', '.join(PROFILES)}")
        if self.lab.blueprint.vms:
            raise LabError("profiles are not available for virtual machines: create the lab without --vms")
        if self.profile:
            raise LabError(f"{self.name} already has the profile {self.profile}")
        configure_host(self, name)
        self._profile_file.write_text(name)

    def hide_docker_client(self) -> None:
        """Hide this machine's `docker` from the host until the lab is removed, and restart shoald, which checks for it."""
        self.run("sh", "-ec", _HIDE_DOCKER_CLIENT)
        self._no_docker_client_file.touch()
        self.stop()
        self.start()

    def spawn(self) -> None:
        """Boot the host and start shoald as needed, without waiting for it."""
        self.boot()
        if self.shoald is None:
            self.launch([sys.executable, "-m", "shoal", "daemon", *self.lab.blueprint.flags])

    def launch(self, shoald: list[str]) -> None:
        """Start this command line as the host's shoald, with its output appended to the host's log."""
        settings = [f"PYTHONPATH={REPO}", *([clock.install(self.root)] if self.lab.blueprint.clocks else [])]
        with open(self.log, "ab") as log:
            command = self.command("setsid", "--fork", "env", f"PATH={self.search_path}", *settings, *shoald)
            subprocess.run(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, check=True)

    def wait(self, timeout: float = 60) -> None:
        """Wait until the API responds. Raises LabError with the log's tail if shoald exits or does not respond."""
        answers, missed_since = False, 0.0

        def is_up_or_exited() -> bool:
            """Time only the process checks, because a ping can take longer than `_EXIT_GRACE_PERIOD`."""
            nonlocal answers, missed_since
            answers = self.answers()
            if answers or self.shoald is not None:  # the process may be missed briefly during an exec
                missed_since = 0.0
                return answers
            missed_since = missed_since or time.monotonic()
            return time.monotonic() - missed_since > _EXIT_GRACE_PERIOD

        try:
            wait_for_condition(is_up_or_exited, f"{self.name} responds", timeout=timeout)
        except LabError as error:
            raise LabError(f"{error}; last log lines:\n{self.tail()}") from None
        if not answers:
            raise LabError(f"shoald exited on {self.name}; last log lines:\n{self.tail()}")

    def start(self) -> None:
        """Boot the host and start shoald as needed, and wait until it responds."""
        self.spawn()
        self.wait()

    def stop(self, timeout: float = 60) -> None:
        """Stop shoald gracefully with SIGTERM. Containers keep running."""
        process = self.shoald
        if self.state() == "frozen":
            raise LabError(f"{self.name} is frozen: run `lab thaw {self.name}` first")
        if process is not None:
            process.send_signal(signal.SIGTERM)
            wait_for_condition(
                lambda: self.shoald is None and self.manager is None,
                f"shoald has exited on {self.name}",
                timeout=timeout,
            )

    def shut_down(self, timeout: float = 120) -> None:
        """Shut the host down cleanly: stop shoald while `systemctl` reports a shutdown, then cut the power."""
        systemctl = self.root / _STAND_IN_DIRECTORY / "systemctl"
        systemctl.parent.mkdir(exist_ok=True)
        systemctl.write_text('#!/bin/sh\n[ "$*" = is-system-running ] && echo stopping\nexit 1\n')
        systemctl.chmod(0o755)
        self.stop(timeout)
        self.kill()

    def kill(self) -> None:
        """Simulate a power cut: all processes die immediately and only the disk remains. Idempotent."""
        process = self.init
        if process is not None:
            self.lab.rack.disconnect_host(self.address)  # first, or the kernel would close each connection cleanly
            process.send_signal(signal.SIGKILL)
            wait_for_condition(
                lambda: self.group.thaw_and_check_empty() and not process.is_alive(),
                f"all processes of {self.name} have exited",
                timeout=10,
            )

    def kill_daemon(self, part: ProcessScope = "shoald") -> None:
        """Send SIGKILL to shoald, or only to its manager child."""
        process = self._require_process(part)
        process.send_signal(signal.SIGKILL)
        wait_for_condition(lambda: not process.is_alive(), f"{part} on {self.name} has exited", timeout=10)

    def freeze(self, part: ProcessScope = "all") -> None:
        """Freeze the whole host, including containers, or stop one daemon with SIGSTOP."""
        if part == "all":
            self._require_init()
            self.group.freeze()
        else:
            process = self._require_process(part)
            process.send_signal(signal.SIGSTOP)
            wait_for_condition(process.is_stopped, f"{part} on {self.name} is paused", timeout=10)

    def thaw(self) -> None:
        """Resume whatever was frozen or stopped."""
        self._require_init()
        self.group.thaw()
        for process in (self.shoald, self.manager):
            if process is not None:
                process.send_signal(signal.SIGCONT)

    def _require_process(self, part: ProcessScope) -> Process:
        process = self.manager if part == "manager" else self.shoald
        if process is None:
            raise LabError(f"{part} is not running on {self.name} (host state: {self.state()})")
        return process

    # Clock, disk and log

    def set_clock(self, seconds: int) -> None:
        """Offset the daemons' wall clock by `seconds`, in a lab with `clocks`. A reboot resets it."""
        clock.set_offset(self.root, seconds)

    def snapshot_disk(self) -> None:
        """Copy the disk like a provider's snapshot, replacing the previous copy. A host that is on is frozen meanwhile."""
        run("rm", "-rf", str(self._disk_snapshot))
        must_freeze = self.state() in ("on", "running")
        if must_freeze:
            self.freeze()
        try:
            run("cp", "--archive", str(self.disk), str(self._disk_snapshot))
        finally:
            if must_freeze:
                self.group.thaw()

    def restore_disk(self) -> None:
        """Cut the power, and reset the disk to its snapshot. Raises LabError if there is none."""
        if not self._disk_snapshot.exists():
            raise LabError(f"the disk of {self.name} has no snapshot")
        self.erase_disk()
        run("cp", "--archive", "--no-target-directory", str(self._disk_snapshot), str(self.disk))

    def erase_disk(self) -> None:
        """Cut the power and empty the disk, so that the host next boots as a new server."""
        self.kill()
        run("find", str(self.disk), "-xdev", "-mindepth", "1", "-delete")

    def used(self) -> tuple[int, int]:
        """Return the (used, free) bytes of the host's disk."""
        return self.lab.rack.disk_usage(self.name)

    def discard(self) -> None:
        """Remove the host's files outside the lab's directory, after the lab has stopped."""

    def fill(self, leave: int = 0) -> None:
        """Fill the disk, leaving `leave` bytes free, until `unfill` is called."""

        def try_shrink() -> bool:
            used, _ = self.lab.rack.disk_usage(self.name)
            try:
                self.lab.rack.resize_disk(self.name, max(used + leave, 4096))
            except LabError:  # a process wrote in the meantime
                return False
            return True

        wait_for_condition(try_shrink, f"the disk of {self.name} is full", timeout=10)

    def unfill(self) -> None:
        self.lab.rack.resize_disk(self.name, self.lab.blueprint.disk)

    def answers(self) -> bool:
        """Return whether the Docker API responds to a ping within a second."""
        init = self.init
        if init is None:
            return False
        try:
            with socket.socket(socket.AF_UNIX) as client:
                client.settimeout(1)
                client.connect(f"/proc/{init.pid}/root{SOCKET}")
                client.sendall(b"GET /_ping HTTP/1.0\r\n\r\n")
                return b" 200 " in client.recv(64)
        except OSError:
            return False

    def tail(self, lines: int = 20) -> str:
        return read_log_tail(self.log, lines)


def _runs_subcommand(process: Process, word: str) -> bool:
    words = process.cmdline()
    return any(words[at : at + 3] == ["-m", "shoal", word] for at in range(len(words)))
