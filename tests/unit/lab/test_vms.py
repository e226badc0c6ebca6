"""Tests the lab's virtual machines: the QEMU command line, boot detection and image prerequisites."""

import base64
from pathlib import Path

import pytest

from examples.lab.layout import HostAddress, LabError, VmConfig
from examples.lab.vms import image
from examples.lab.vms.files import VmImage
from examples.lab.vms.machine import QemuMachine


@pytest.fixture
def machine(tmp_path: Path) -> QemuMachine:
    vms = VmConfig(image="/cache/image", disks=str(tmp_path), accelerator="tcg", memory=300)
    return QemuMachine(HostAddress("worker1", 4, 101), tmp_path / "worker1", VmImage(Path("/cache/image")), vms)


def test_qemu_command_passes_name_addresses_and_flags(machine: QemuMachine) -> None:
    command = machine.qemu_command(Path("/run/log"), ["--log-level", "de bug"])
    kernel = command[command.index("-append") + 1].split()
    parameters = dict(word.split("=", 1) for word in kernel if word.startswith("lab."))
    assert (parameters["lab.name"], parameters["lab.ip"], parameters["lab.ip6"]) == (
        "worker1",
        "10.77.0.101",
        "fd77::101",
    )
    assert base64.b64decode(parameters["lab.flags"]) == b"--log-level 'de bug'"
    assert command[command.index("-m") + 1] == "300"
    assert any("ifname=worker1," in word for word in command)


def test_machine_is_up_once_console_shows_boot_marker(machine: QemuMachine) -> None:
    machine.folder.mkdir()
    console = machine.folder / "console"
    console.write_bytes(b"booting\n")
    assert not machine.has_booted()
    console.write_bytes(b"booting\nLAB-UP 3.1 worker1\n")
    assert machine.has_booted()
    assert machine.console_tail().endswith("worker1\n")


def test_image_build_lists_missing_packages(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(image, "missing_packages", lambda: ["debootstrap", "qemu-utils"])
    with pytest.raises(LabError, match=r"apt-get install .* debootstrap qemu-utils"):
        image.ensure_image(tmp_path)
    assert list(tmp_path.iterdir()) == []
