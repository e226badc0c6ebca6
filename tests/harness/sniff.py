"""What goes over a wire: run on a host of the lab as `python -m tests.harness.sniff INTERFACE TEXT`, it counts the frames of the
interface until its input ends, by their kind ("udp 4789", "tcp 80", "arp", …: of ports the lower one), and those that hold the text.
"""

import json
import select
import socket
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from examples.lab.host import Host

_ETH_P_ALL = 3  # ETH_P_ALL
_ROOT = Path(__file__).resolve().parents[2]
READY = "listening"


class FrameCounts:
    """Filled once the watching has ended. `kinds`: frames by kind; `texts`: the kinds of those with the text."""

    def __init__(self) -> None:
        self.kinds: Counter[str] = Counter()
        self.texts: Counter[str] = Counter()


@contextmanager
def capture_frames(host: Host, text: str, interface: str = "eth0") -> Iterator[FrameCounts]:
    """Watch a host's interface."""
    seen = FrameCounts()
    code = f"import sys; sys.path.insert(0, {str(_ROOT)!r}); from tests.harness.sniff import main; main()"
    command = host.command(sys.executable, "-c", code, interface, text)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline().strip() == READY
        try:
            yield seen
        finally:
            told = json.loads(process.communicate()[0])
    seen.kinds.update(told["kinds"])
    seen.texts.update(told["texts"])


def main() -> None:
    interface, text = sys.argv[1:]
    kinds: Counter[str] = Counter()
    texts: Counter[str] = Counter()
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ETH_P_ALL)) as wire:
        wire.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 26)
        wire.bind((interface, 0))
        sys.stdout.write(f"{READY}\n")
        sys.stdout.flush()
        while sys.stdin not in (ready := select.select([wire, sys.stdin], [], [])[0]):
            if wire in ready:
                frame = wire.recv(1 << 16)
                kinds[classify_frame(frame)] += 1
                texts[classify_frame(frame)] += text.encode() in frame
    sys.stdout.write(json.dumps({"kinds": kinds, "texts": +texts}))


def classify_frame(frame: bytes) -> str:
    """In words."""
    protocol = int.from_bytes(frame[12:14], "big")
    if protocol == 0x0806:
        return "arp"
    if protocol not in (0x0800, 0x86DD):
        return f"ether {protocol:#06x}"
    four = protocol == 0x0800
    start = 14 + (4 * (frame[14] & 15) if four else 40)
    inside = frame[23] if four else frame[20]
    if inside not in (6, 17):
        return f"ip {inside}"
    ports = (int.from_bytes(frame[start + i : start + i + 2], "big") for i in (0, 2))
    return f"{'tcp' if inside == 6 else 'udp'} {min(ports)}"
