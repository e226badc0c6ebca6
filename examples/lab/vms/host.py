"""Adapts a virtual machine to the lab's `Host`, with the same power controls, shell, API and daemons as a namespace host.

QEMU runs in the rack's namespaces and the host's cgroup, so freezing, power cuts and lab shutdown affect it like any other host.
Commands in the machine run over one shared SSH connection, which also lives in the rack.
"""

from __future__ import annotations

import shlex
import shutil
import socket
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from examples.lab import layout
from examples.lab.host import SOCKET, Host, ProcessScope
from examples.lab.layout import HostAddress, LabError
from examples.lab.processes import Process, run, wait_for_condition
from examples.lab.vms import tree
from examples.lab.vms.files import VmImage
from examples.lab.vms.guest_process import GuestProcess
from examples.lab.vms.machine import QemuMachine

if TYPE_CHECKING:
    from examples.lab.hosts import Lab

_DISABLE_FILE = "/run/shoald.off"  # init does not start shoald while this file exists
_BALLAST = "/var/lib/shoal-lab-ballast"
_BOOT_TIMEOUT = 120.0  # seconds


class VmHost(Host):
    def __init__(self, lab: Lab, address: HostAddress) -> None:
        super().__init__(lab, address)
        vms = lab.blueprint.vms
        assert vms is not None  # VmHost is used only in labs with `vms`
        self._image = VmImage(Path(vms.image))
        self._machine = QemuMachine(address, Path(vms.disks) / address.name, self._image, vms)
        self._socket = self.folder / "shoal.sock"

    # Running commands

    def _find_process(self, word: str) -> Process | None:
        if self.init is None or not self._machine.has_booted():
            return None
        found = subprocess.run(
            self.command("pgrep", "-f", f"python3 -m shoal {word}"), capture_output=True, text=True, check=False
        )
        pids = found.stdout.split()
        return GuestProcess(int(pids[0]), 0, self.command) if pids else None

    @property
    def root(self) -> Path:
        raise LabError(f"cannot access the files of virtual machine {self.name} from outside: use `lab enter`")

    @property
    def url(self) -> str:
        self._forward_api_socket()
        return f"unix://{self._socket}"

    def command(self, *command: str) -> list[str]:
        self._require_init()
        wait_for_condition(
            lambda: self._machine.has_booted() or self.init is None, f"{self.name} has booted", timeout=_BOOT_TIMEOUT
        )
        self._require_init()
        terminal = ["-t"] if len(command) == 1 and command[0].endswith("sh") and sys.stdin.isatty() else []
        return self._ssh(*terminal, f"root@{self.ip}", "--", *map(shlex.quote, command))

    def _ssh(self, *arguments: str) -> list[str]:
        values = {
            "BatchMode": "yes", "IdentitiesOnly": "yes", "IdentityFile": self._image.key, "ConnectTimeout": 30,
            "UserKnownHostsFile": self._image.known_hosts, "StrictHostKeyChecking": "yes", "LogLevel": "ERROR",
            "ControlMaster": "auto", "ControlPath": self.folder / "ssh", "ControlPersist": "yes",
        }  # fmt: skip
        options = [word for name, value in values.items() for word in ("-o", f"{name}={value}")]
        return self._rack_command("ssh", "-F", "none", *options, *arguments)

    def _rack_command(self, *command: str) -> list[str]:
        """Return a command line that runs `command` in the rack's namespaces, so that it stops with the rack."""
        rack = self.lab.rack.require_init()
        return ["nsenter", f"--target={rack.pid}", "--mount", "--net", "--pid", "--", *command]

    def _forward_api_socket(self) -> None:
        """Forward the machine's API socket to this side, unless that is already done."""
        if self._socket.exists():
            return
        self.run("true")  # opens the shared SSH connection
        run(*self._ssh("-O", "forward", "-L", f"{self._socket}:{SOCKET}", f"root@{self.ip}"))

    def _disconnect(self) -> None:
        """Close the SSH connection, since the machine is no longer reachable."""
        if (self.folder / "ssh").exists():
            subprocess.run(self._ssh("-O", "exit", f"root@{self.ip}"), capture_output=True, check=False, timeout=30)
        for path in (self._socket, self.folder / "ssh"):
            path.unlink(missing_ok=True)

    # Lifecycle

    def boot(self) -> None:
        if self.init is not None:
            return
        self.folder.mkdir(parents=True, exist_ok=True)
        self._disconnect()
        self.group.create()
        self._machine.make_disk()
        names = "".join(f"{host.ip} {host.name}\n{host.ip6} {host.name}\n" for host in self.lab.addresses)
        tree.pack(self._machine.tree, names)
        self._create_tap()
        run(
            *self.group.wrap_command(
                *self._rack_command(*self._machine.qemu_command(self.log, self.lab.blueprint.flags))
            )
        )
        qemu = next(
            (process for process in self.group.direct_processes() if "qemu" in "".join(process.cmdline()[:1])), None
        )
        if qemu is None:
            raise LabError(f"{self.name} exited immediately: {self._machine.console_tail()}")
        qemu.save(self.folder / "init.json")
        self.lab.wires.reapply()

    def _create_tap(self) -> None:
        self.lab.rack.disconnect_host(self.address)
        lines = f"tuntap add dev {self.name} mode tap\nlink set dev {self.name} master {layout.BRIDGE} up\n"
        self.lab.rack.run("ip", "-batch", "-", stdin=lines)

    def spawn(self) -> None:
        running = self.init is not None
        self.boot()
        if running:
            self.run("rm", "-f", _DISABLE_FILE)

    def wait(self, timeout: float = 240) -> None:
        """Wait until the API responds, ignoring exits because init restarts shoald. Raises LabError with the log's tail."""

        def is_up_or_exited() -> bool:
            return self.init is None or (self._machine.has_booted() and self.answers())

        try:
            wait_for_condition(is_up_or_exited, f"{self.name} responds", timeout=timeout, every=0.2)
        except LabError as error:
            raise LabError(
                f"{error}; last console and log lines:\n{self._machine.console_tail()}\n{self.tail()}"
            ) from None
        if self.init is None:
            raise LabError(f"{self.name} exited; last console lines:\n{self._machine.console_tail()}")

    def stop(self, timeout: float = 120) -> None:
        if self.state() == "running":
            self.run("touch", _DISABLE_FILE)
        super().stop(timeout)

    def kill(self) -> None:
        super().kill()
        if self.lab.rack.process is not None:
            self._disconnect()

    def kill_daemon(self, part: ProcessScope = "shoald") -> None:
        self._require_process(part)
        if part != "manager":
            self.run("touch", _DISABLE_FILE)
        super().kill_daemon(part)

    def freeze(self, part: ProcessScope = "all") -> None:
        if part == "all":
            self._disconnect()
        super().freeze(part)

    def answers(self) -> bool:
        """Return whether the Docker API responds to a ping within ten seconds, since the machine may be slow."""
        try:
            self._forward_api_socket()
            with socket.socket(socket.AF_UNIX) as client:
                client.settimeout(10)
                client.connect(str(self._socket))
                client.sendall(b"GET /_ping HTTP/1.0\r\n\r\n")
                return b" 200 " in client.recv(64)
        except (OSError, LabError):
            return False

    # Disk

    def used(self) -> tuple[int, int]:
        if self.state() in ("off", "frozen"):
            return self._machine.allocated_bytes(), 0
        total, free = map(int, self.run("stat", "-f", "-c", "%b %a", "/").split())
        return (total - free) * 4096, free * 4096

    def fill(self, leave: int = 0) -> None:
        _, free = self.used()
        self.run("fallocate", "-l", str(max(free - leave, 4096)), _BALLAST)

    def unfill(self) -> None:
        self.run("rm", "-f", _BALLAST)

    def discard(self) -> None:
        shutil.rmtree(self._machine.folder.parent, ignore_errors=True)
