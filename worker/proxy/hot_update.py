"""Applies route and certificate changes to a running HAProxy through its runtime API."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from common.errors import Unavailable
from worker.proxy.layout import BACKENDS_FILE, CRT_LIST_FILE, certificate_path
from worker.proxy.process import HAProxyProcesses

MapFiles = Mapping[str, bytes]


async def apply_hot_update(processes: HAProxyProcesses, maps: MapFiles, certificates: Mapping[str, bytes]) -> None:
    """Apply the map files and the new certificates, keyed by hostname. Raises Unavailable if HAProxy rejects any change.
    A certificate is added before its route and removed after it.
    """
    runtime = processes.runtime_api(processes.pid)
    before = {name: processes.read_file(name) for name in maps}
    current, desired = parse_haproxy_map(before[CRT_LIST_FILE]), parse_haproxy_map(maps[CRT_LIST_FILE])
    for name, pem in certificates.items():
        if (file := certificate_path(name)) not in current:
            await runtime.set_certificate(file, pem, name)
        elif pem != processes.read_file(file):
            await runtime.set_certificate(file, pem)
    if errors := await runtime.run_commands(haproxy_map_update_commands(before, maps)):
        raise Unavailable(f"HAProxy rejected the route update: {errors[0]}")
    for file in current.keys() - desired.keys():
        await runtime.remove_certificate(file)
    processes.write_files({**{certificate_path(name): pem for name, pem in certificates.items()}, **maps})


def haproxy_map_update_commands(before: MapFiles, after: MapFiles) -> Iterator[str]:
    """Yield the commands that update the maps. Additions come before deletions, so that a lookup always finds an entry."""
    maps = {
        name: (parse_haproxy_map(before[name]), parse_haproxy_map(after[name]))
        for name in after
        if name not in (CRT_LIST_FILE, BACKENDS_FILE)
    }
    for name, (current, desired) in maps.items():
        for key, value in desired.items():
            if current.get(key) != value:
                yield f"{'set' if key in current else 'add'} map {name} {_escape_key(key)} {value}"
    for name, (current, desired) in maps.items():
        yield from (f"del map {name} {_escape_key(key)}" for key in current if key not in desired)


def parse_haproxy_map(data: bytes) -> dict[str, str]:
    return {key: value for key, _, value in (line.partition(" ") for line in data.decode().splitlines())}


def _escape_key(key: str) -> str:
    """Escape semicolons, which would start a new command."""
    return key.replace(";", r"\;")
