"""Chooses QEMU's accelerator: KVM if a guest actually boots with it, and otherwise emulation (TCG).

The presence of /dev/kvm is not enough, because under some hypervisors every guest hangs. A test boot into the initramfs decides,
once per image.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

from examples.lab.vms.files import VmImage

KVM = "kvm"
TCG = "tcg,thread=multi,tb-size=256"  # tb-size is MiB of translated code per machine
EMULATION_KERNEL_ARGS = (
    "mitigations=off",
    "norandmaps",  # QEMU reuses translated code only at the same address
    "tsc=reliable",  # an emulated clock can stall for longer than a real one
    "no_timer_check",
)
# With -icount, the guest's clock advances by one nanosecond per instruction, so that emulation causes no timeouts.
# Newer processors have vector instructions that are slow to emulate.
INSTRUCTION_CLOCK_OPTIONS = ("-accel", "tcg", "-cpu", "Westmere,+rdrand", "-icount", "shift=0")
_PROBE_TIMEOUT = 10.0  # seconds; KVM needs about one


def choose_accelerator(image: VmImage) -> str:
    """Return the value for QEMU's -accel."""
    if not Path("/dev/kvm").exists():
        return TCG
    cache_file = image.folder / "accelerator"
    if not cache_file.exists():
        cache_file.write_text(KVM if _can_boot(image, KVM) else TCG)
    return cache_file.read_text()


def _can_boot(image: VmImage, accelerator: str) -> bool:
    command = [
        "qemu-system-x86_64", "-M", "q35", "-accel", accelerator, "-cpu", "max", "-m", "256", "-nodefaults", "-no-reboot",
        "-display", "none", "-serial", "stdio", "-kernel", str(image.kernel), "-initrd", str(image.initramfs),
        "-append", "console=ttyS0 quiet panic=-1 lab.probe",
    ]  # fmt: skip
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=_PROBE_TIMEOUT, check=False
        )
    except subprocess.TimeoutExpired:
        return False
    return b"LAB-PROBE" in done.stdout
