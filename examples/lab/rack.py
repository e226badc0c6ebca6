"""Manages the rack: the namespaces that contain a lab's hosts, the bridge between them, and their disks."""

from __future__ import annotations

import json
import selectors
import signal
import subprocess
from pathlib import Path

from examples.lab import layout
from examples.lab.cgroups import LabCgroup
from examples.lab.disks import DiskBackend, ImageFileDisks, TmpfsDisks
from examples.lab.layout import Folder, HostAddress, LabError
from examples.lab.processes import Process, run, wait_for_condition

_INIT_SCRIPT = 'mount --make-rprivate / && read -r pid _ </proc/self/stat && echo "ready $pid" && exec catatonit -P'


def spawn_detached(command: list[str], output: Path) -> Process:
    """Start a command that detaches with setsid, and wait until it prints "ready PID" or exits.

    That line must be all that it prints to stdout. Its stderr goes to `output`. Raises LabError with that output.
    """
    with open(output, "wb") as log:
        starter = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log)
    assert starter.stdout is not None

    # The pipe closes only when the command has exited, so the log is complete by then.
    with starter.stdout as pipe, selectors.DefaultSelector() as selector:
        selector.register(pipe, selectors.EVENT_READ)
        starter.wait(30)
        try:
            wait_for_condition(lambda: selector.select(0), "the process is ready", every=0.005)
        except LabError as error:
            raise LabError(f"{error}\n{output.read_text()}".rstrip()) from None
        line = pipe.readline()

    process = None
    if line.startswith(b"ready "):
        process = Process.from_pid(int(line.removeprefix(b"ready ")))
    if process is None:
        raise LabError(f"process failed to start:\n{output.read_text()}".rstrip())
    return process


class Rack:
    def __init__(self, folder: Folder, disks: str = "") -> None:
        """Open the rack of a lab. `disks` has the same meaning as `Blueprint.disks`."""
        self.folder = folder
        self.disks: DiskBackend = ImageFileDisks(self.run, Path(disks, folder.group)) if disks else TmpfsDisks(self.run)
        self.group = LabCgroup(folder.group, "rack")  # finds the processes even if their pids were never saved

    @property
    def process(self) -> Process | None:
        return Process.load(self.folder.rack)

    def start(self, disk: int, hosts: list[HostAddress]) -> None:
        """Create the namespaces, bridge and disks. The lab's directory must exist."""
        self.group.create()
        unshare = ["unshare", "--mount", "--net", "--pid", "--fork", "--", "sh", "-c", _INIT_SCRIPT]
        process = spawn_detached(
            self.group.wrap_command("setsid", "--fork", *unshare, leaf=False), self.folder.path / "rack.log"
        )
        process.save(self.folder.rack)
        self.run("ip", "-force", "-batch", "-", stdin=_bridge_commands())
        for host in hosts:
            path = self.folder.disk(host.name)
            path.mkdir(parents=True)
            self.disks.mount(path, disk)

    def command(self, *command: str) -> list[str]:
        """Return a command line that runs `command` on the bridge, outside all hosts, until the lab stops. Raises LabError."""
        return ["nsenter", f"--target={self.require_init().pid}", "--mount", "--net", "--pid", "--", *command]

    def spawn(self, *command: str, output: Path) -> Process:
        """Start a process in the rack and wait for it to print "ready PID". It stops with the lab. Raises LabError."""
        return spawn_detached(self.command("setsid", "--fork", *command), output)

    def require_init(self) -> Process:
        """Return the rack's init process. Raises LabError if it has died."""
        process = self.process
        if process is None:
            raise LabError(f"the lab in {self.folder.path} is no longer running: run `lab down` to remove it")
        return process

    def run(self, *command: str, stdin: str | None = None) -> str:
        return run(*self.command(*command), stdin=stdin)

    def connect_host(self, host: HostAddress, init: Process) -> None:
        """Connect a newly booted host to the bridge with a veth pair."""
        self.disconnect_host(host)  # the kernel is slow to remove the veth of a host that exited
        # stay in the PID namespace in which `init.pid` is valid
        bridge = [
            "nsenter",
            f"--target={self.require_init().pid}",
            "--net",
            "--",
        ]
        run(*bridge, "ip", "-batch", "-", stdin=_port_commands(host, init.pid))
        inside = ["nsenter", f"--target={init.pid}", "--net", "--", "ip", "-batch", "-"]
        run(*inside, stdin=_host_interface_commands(host))

    def disconnect_host(self, host: HostAddress) -> None:
        """Remove the host's link, so that it can send nothing more. Idempotent."""
        if f"{host.name}:" not in Path(f"/proc/{self.require_init().pid}/net/dev").read_text():
            return
        command = self.command("ip", "link", "del", "dev", host.name)
        subprocess.run(command, stderr=subprocess.DEVNULL, check=False)

    def ports(self) -> list[str]:
        """Return the bridge ports of the hosts that are on."""
        return [link["ifname"] for link in json.loads(self.run("ip", "-json", "link", "show", "master", layout.BRIDGE))]

    def resize_disk(self, host: str, size: int) -> None:
        """Resize a host's disk to `size` bytes, but not below its used space."""
        self.disks.resize(self.folder.disk(host), size)

    def disk_usage(self, host: str) -> tuple[int, int]:
        """Return the (used, free) bytes of a host's disk."""
        process = self.process
        if process is None:
            return 0, 0
        return self.disks.usage(Path(f"/proc/{process.pid}/root{self.folder.disk(host)}"))

    def kill(self) -> None:
        """Kill every process of the lab. Idempotent."""
        for process in self.group.direct_processes(leaf=False):
            process.send_signal(signal.SIGKILL)


def _bridge_commands() -> str:
    return f"""\
link set lo up
link add {layout.BRIDGE} address {layout.OUTSIDE_MAC} type bridge
addr add {layout.OUTSIDE}/24 dev {layout.BRIDGE}
addr add {layout.OUTSIDE6}/64 dev {layout.BRIDGE} nodad
link set {layout.BRIDGE} up
"""


def _port_commands(host: HostAddress, init: int) -> str:
    return f"""\
link add name {host.name} type veth peer name eth0 address {host.mac} netns {init}
link set dev {host.name} master {layout.BRIDGE} up
"""


def _host_interface_commands(host: HostAddress) -> str:
    return f"""\
link set lo up
addr add {host.ip}/24 broadcast + dev eth0
addr add {host.ip6}/64 dev eth0 nodad
link set eth0 up
route add default via {layout.OUTSIDE}
route add default via {layout.OUTSIDE6}
"""
