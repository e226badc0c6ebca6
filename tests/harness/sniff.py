"""Captures network traffic on a lab host: `python -m tests.harness.sniff INTERFACE TEXT`.

Until stdin closes, it counts the interface's frames by kind ("udp 4789", "tcp 80", "arp"; the port is the lower of the two), and
separately those that contain TEXT.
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

_ETH_P_ALL = 3
_ROOT = Path(__file__).resolve().parents[2]
READY = "listening"


class FrameCounts:
    """Holds frame counts by kind once the capture ends: `kinds` for all frames, `texts` for those that contain the text."""

    def __init__(self) -> None:
        self.kinds: Counter[str] = Counter()
        self.texts: Counter[str] = Counter()


@contextmanager
def capture_frames(host: Host, text: str, interface: str = "eth0") -> Iterator[FrameCounts]:
    """Capture frames on a host's interface for the duration of the block."""
    counts = FrameCounts()
    code = f"import sys; sys.path.insert(0, {str(_ROOT)!r}); from tests.harness.sniff import main; main()"
    command = host.command(sys.executable, "-c", code, interface, text)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline().strip() == READY
        try:
            yield counts
        finally:
            report = json.loads(process.communicate()[0])
    counts.kinds.update(report["kinds"])
    counts.texts.update(report["texts"])


def main() -> None:
    interface, text = sys.argv[1:]
    kinds: Counter[str] = Counter()
    texts: Counter[str] = Counter()
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ETH_P_ALL)) as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 26)
        sock.bind((interface, 0))
        sys.stdout.write(f"{READY}\n")
        sys.stdout.flush()
        while sock in select.select([sock, sys.stdin], [], [])[0]:  # frames still queued when stdin closes count too
            frame = sock.recv(1 << 16)
            kinds[classify_frame(frame)] += 1
            texts[classify_frame(frame)] += text.encode() in frame
    sys.stdout.write(json.dumps({"kinds": kinds, "texts": +texts}))


def classify_frame(frame: bytes) -> str:
    """Return a label such as "arp" or "tcp 80"."""
    protocol = int.from_bytes(frame[12:14], "big")
    if protocol == 0x0806:
        return "arp"
    if protocol not in (0x0800, 0x86DD):
        return f"ether {protocol:#06x}"
    is_ipv4 = protocol == 0x0800
    start = 14 + (4 * (frame[14] & 15) if is_ipv4 else 40)
    ip_protocol = frame[23] if is_ipv4 else frame[20]
    if ip_protocol not in (6, 17):
        return f"ip {ip_protocol}"
    ports = (int.from_bytes(frame[start + i : start + i + 2], "big") for i in (0, 2))
    return f"{'tcp' if ip_protocol == 6 else 'udp'} {min(ports)}"
