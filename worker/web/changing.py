"""New addresses and certificates for an HAProxy that runs: what differs in its files, told by its runtime API."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from common.errors import Unavailable
from worker.web.configuration import BACKENDS_FILE, CRT_LIST_FILE, certificate_path
from worker.web.process import HAProxyProcesses

MapFiles = Mapping[str, bytes]


async def apply_hot_update(processes: HAProxyProcesses, tables: MapFiles, new: Mapping[str, bytes]) -> None:
    """`tables` as configuration.py has them, `new` certificates by name. Raises Unavailable where HAProxy does not take all of it.

    An address comes after its certificate, and goes before it.
    """
    runtime = processes.runtime_api(processes.pid)
    before = {name: processes.read_file(name) for name in tables}
    had, wanted = parse_map(before[CRT_LIST_FILE]), parse_map(tables[CRT_LIST_FILE])
    for name, pem in new.items():
        if (file := certificate_path(name)) not in had:
            await runtime.set_certificate(file, pem, name)
        elif pem != processes.read_file(file):
            await runtime.set_certificate(file, pem)
    if refused := await runtime.run_commands(map_update_commands(before, tables)):
        raise Unavailable(f"HAProxy refuses new addresses: {refused[0]}")
    for file in had.keys() - wanted.keys():
        await runtime.remove_certificate(file)
    processes.write_files({**{certificate_path(name): pem for name, pem in new.items()}, **tables})


def map_update_commands(before: MapFiles, after: MapFiles) -> Iterator[str]:
    """Commands. New lines come before old ones go: there is no moment without either."""
    maps = {
        name: (parse_map(before[name]), parse_map(after[name]))
        for name in after
        if name not in (CRT_LIST_FILE, BACKENDS_FILE)
    }
    for name, (had, wanted) in maps.items():
        for key, value in wanted.items():
            if had.get(key) != value:
                yield f"{'set' if key in had else 'add'} map {name} {_escape_key(key)} {value}"
    for name, (had, wanted) in maps.items():
        yield from (f"del map {name} {_escape_key(key)}" for key in had if key not in wanted)


def parse_map(data: bytes) -> dict[str, str]:
    """Keys with their values."""
    return {key: value for key, _, value in (line.partition(" ") for line in data.decode().splitlines())}


def _escape_key(key: str) -> str:
    """A semicolon would begin another command."""
    return key.replace(";", r"\;")
