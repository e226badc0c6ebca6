"""Runs probe.py on all hosts at the same time, to find out at which addresses they reach each other."""

from __future__ import annotations

import json
import secrets
import socket
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, NamedTuple

from cli.api.errors import CliError
from cli.api.ssh import SshDestination
from cli.api.ssh_login import open_stream
from cli.provision import probe
from cli.provision.addresses import ProbeResult, ProbeTarget, is_ipv6
from cli.provision.facts import Port

_LOADER = "import json, sys; exec(json.loads(sys.stdin.readline()))"


class Prober(NamedTuple):
    """Describes a host that runs the probe, and the ports on which it listens in place of shoald."""

    destination: SshDestination
    python: str
    ports: Sequence[Port] = ()
    addresses: Sequence[str] = ()  # to send from; by default the host chooses


def probe_reachability(probers: Mapping[str, Prober], targets: Sequence[ProbeTarget]) -> list[ProbeResult]:
    """Try each target from every address of the other hosts. Targets without a listener are skipped. Raises CliError."""
    source = Path(probe.__file__).read_text(encoding="utf-8")
    tokens = {name: secrets.token_hex(8) for name in probers}
    with ExitStack() as stack:
        sessions = {name: stack.enter_context(_ProbeSession(prober)) for name, prober in probers.items()}
        for name, session in sessions.items():
            session.send(source)
            endpoints = [(t.address, t.port.number) for t in targets if t.host == name and t.is_alternative]
            session.send({"token": tokens[name], "ports": probers[name].ports, "endpoints": endpoints})
        listening = {(name, Port(*port)) for name, session in sessions.items() for port in session.receive()}
        testable = [target for target in targets if target.is_served or (target.host, target.port) in listening]
        attempts = {name: _list_attempts(name, probers[name], testable) for name in sessions}
        for name, session in sessions.items():
            session.send([(a, t.address, *t.port, "" if t.is_served else tokens[t.host]) for a, t in attempts[name]])
        return [
            ProbeResult(name, target, "" if outcome == probe.REACHED else outcome, address, is_detour)
            for name, session in sessions.items()
            for (address, target), (outcome, is_detour) in zip(attempts[name], session.receive(), strict=True)
        ]


def _list_attempts(name: str, prober: Prober, targets: Sequence[ProbeTarget]) -> list[tuple[str, ProbeTarget]]:
    """Pair the targets on other hosts with each source address of the same IP version."""
    return [
        (address, target)
        for target in targets
        for address in prober.addresses or [""]
        if target.host != name and (not address or is_ipv6(address) == is_ipv6(target.address))
    ]


class _ProbeSession:
    """Exchanges JSON lines with the probe on one host."""

    def __init__(self, prober: Prober) -> None:
        self._destination = prober.destination
        self._stream = open_stream(prober.destination, [prober.python, "-I", "-c", _LOADER])
        self._output = self._stream.sock.makefile("rb")

    def __enter__(self) -> _ProbeSession:
        return self

    def __exit__(self, *_: object) -> None:
        """End the probe and wait for it, so that its ports are free for shoald."""
        with suppress(OSError), self._output:
            self._stream.sock.shutdown(socket.SHUT_WR)
            self._output.read()
        self._stream.close()

    def send(self, message: object) -> None:
        with suppress(OSError):  # `receive` reports why the probe exited
            self._stream.sock.sendall(json.dumps(message).encode() + b"\n")

    def receive(self) -> Any:
        with suppress(OSError):
            for line in self._output:
                if line.startswith(prefix := probe.RESPONSE_PREFIX.encode()):
                    return json.loads(line.removeprefix(prefix))
        reason = self._stream.wait().errors.rpartition("\n")[2] or "the connection was lost"
        raise CliError(f"cannot test the network from {self._destination}: {reason}")
