"""Provides bare servers that are VMs with Debian 13, systemd and cgroup v2, on the bridge of an otherwise empty lab."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from examples.lab.hosts import Lab
from examples.lab.layout import BRIDGE, Blueprint, Folder, HostAddress
from examples.lab.vms.accelerator import choose_accelerator
from examples.lab.vms.files import VmImage
from tests.harness.servers import Laptop, Servers
from tests.release.distributions.debian import SHOAL_BIN
from tests.vms.installed import SystemdVm, ensure_vm_image

GUEST_PYTHON_VERSION = "3.13"
_PATH = (
    f"PATH=/usr/local/bin:/usr/sbin:/usr/bin:{SHOAL_BIN}"  # `cluster create` links the executables into /usr/local/bin
)
_CONFIGURE_SCRIPT = """
hostname "$1"
echo "$1" >/etc/hostname
printf '[Match]\\nName=eth1\\n[Network]\\nAddress=%s/24\\n' "$2" >/etc/systemd/network/eth1.network
systemctl restart systemd-networkd
/lib/systemd/systemd-networkd-wait-online --interface eth1
"""


class ServerVm(SystemdVm):
    """A VM whose eth1 is on the lab's bridge. Its eth0 has the same private address as that of every other VM."""

    def __init__(self, lab: Lab, image: VmImage, directory: Path, address: HostAddress) -> None:
        directory.mkdir()
        super().__init__(image, directory)
        self._lab, self._mac, self.name, self.ip = lab, address.mac, address.name, address.ip

    def processor_options(self) -> list[str]:
        """Keep the real clock, which the other nodes of a cluster have too."""
        return ["-accel", choose_accelerator(self._image), "-cpu", "max"]

    def qemu_command(self) -> list[str]:
        tap = ["-netdev", f"tap,id=lab,ifname={self.name},script=no,downscript=no"]
        device = ["-device", f"virtio-net-pci,netdev=lab,mac={self._mac},romfile="]
        return self._lab.rack.command(*super().qemu_command(), *tap, *device)

    def command(self, *command: str) -> list[str]:
        return self._lab.rack.command(*super().command("env", _PATH, *command))

    @contextmanager
    def powered_on(self) -> Iterator[None]:
        """Run the VM during the block. Its end stops the whole lab."""
        rack = self._lab.rack
        rack.run(
            "ip", "-batch", "-", stdin=f"tuntap add {self.name} mode tap\nlink set {self.name} master {BRIDGE} up\n"
        )
        with subprocess.Popen(self.qemu_command(), stdin=subprocess.DEVNULL, start_new_session=True):
            try:
                yield
            finally:
                rack.kill()

    def connect_to_lab(self) -> None:
        """Wait for the first boot, and set the hostname and the address."""
        self.wait()
        self.run("sh", "-ec", _CONFIGURE_SCRIPT, "sh", self.name, self.ip)


@contextmanager
def bare_server_vms(count: int, directory: Path) -> Iterator[tuple[Servers, list[ServerVm]]]:
    image = ensure_vm_image()
    lab = Lab.up(Folder.named(f"servers-{os.getpid()}"), Blueprint(managers=0, workers=0), start=False)
    with ExitStack() as stack:
        stack.callback(lab.down)
        laptop = Laptop(lab)
        laptop.trust(image.key, image.known_hosts.read_text().removeprefix("* "))
        addresses = Blueprint(managers=0, workers=count).hosts()
        vms = [ServerVm(lab, image, directory / address.name, address) for address in addresses]
        for vm in vms:
            stack.enter_context(vm.powered_on())
        for vm in vms:
            vm.connect_to_lab()
            vm.run("rm", "-r", "/opt/shoal", "/opt/wheels")
        yield Servers(lab, laptop), vms
