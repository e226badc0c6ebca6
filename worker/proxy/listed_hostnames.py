"""Loads the names from `hostnames_from` into the running HAProxy, without a reload.

They have their own map and crt-list, so thousands of them add no work to a change of routes or tasks. The files record what HAProxy
has accepted, and every new process starts from them. A large change is applied in steps, between which the proxy updates its tasks.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping

import structlog

from common.errors import Unavailable
from common.protocol.wire import ServedHostname
from worker.proxy.hot_update import parse_haproxy_map
from worker.proxy.layout import LISTED_CRT_LIST_FILE, LISTED_HOSTS_MAP, LISTED_UPDATE_MARKER, listed_certificate_path
from worker.proxy.process import HAProxyProcesses
from worker.proxy.runtime_api import CertificateRejected, HAProxyClient

STEP_DURATION = 0.25  # seconds

log = structlog.get_logger()


class ListedHostnameLoader:
    def __init__(self, processes: HAProxyProcesses) -> None:
        self._processes = processes
        self.clear()

    def clear(self) -> None:
        self._services: dict[str, str] = {}  # the content of the map
        self._certificate_lines: dict[str, str] = {}  # the content of the crt-list, by hostname
        self._applied: dict[str, ServedHostname | None] = {}  # None if only the files show what is loaded
        self._completed: Mapping[str, ServedHostname] | None = None

    def adopt(self) -> None:
        """Read the files of a previous daemon."""
        self._services = parse_haproxy_map(self._processes.read_file(LISTED_HOSTS_MAP))
        certified = parse_haproxy_map(self._processes.read_file(LISTED_CRT_LIST_FILE)).values()
        self._certificate_lines = {name: _crt_list_line(name) for name in certified}
        self._applied = dict.fromkeys(certified)

    @property
    def needs_reload(self) -> bool:
        """Return whether an update was interrupted, so that the process may differ from the files."""
        return bool(self._processes.read_file(LISTED_UPDATE_MARKER))

    def write_files(self) -> None:
        self._processes.write_files(
            {
                LISTED_HOSTS_MAP: "".join(f"{name} {id}\n" for name, id in self._services.items()).encode(),
                LISTED_CRT_LIST_FILE: "".join(self._certificate_lines.values()).encode(),
            }
        )

    def mark_in_sync(self) -> None:
        self._processes.delete_file(LISTED_UPDATE_MARKER)

    async def apply_step(self, desired: Mapping[str, ServedHostname]) -> bool:
        """Route all names, and load as many certificates as one step allows. Return whether none remains. Raises Unavailable."""
        if desired is self._completed:
            return True

        runtime = self._processes.runtime_api(self._processes.pid)
        self._processes.write_files({LISTED_UPDATE_MARKER: b"1"})
        unused_files: list[str] = []
        try:
            await self._update_map(runtime, {name: hostname.service_id for name, hostname in desired.items()})
            is_complete = await self._update_certificates(runtime, desired, unused_files)
        finally:
            self.write_files()
        for file in unused_files:  # only now, because no process can start while the crt-list names a missing file
            self._processes.delete_file(file)
        self.mark_in_sync()

        self._completed = desired if is_complete else None
        return is_complete

    async def _update_map(self, runtime: HAProxyClient, services: dict[str, str]) -> None:
        if services == self._services:
            return
        if errors := await runtime.run_commands(_map_commands(self._services, services)):
            raise Unavailable(f"HAProxy rejected the listed hostnames: {errors[0]}")
        self._services = services

    async def _update_certificates(
        self, runtime: HAProxyClient, desired: Mapping[str, ServedHostname], unused_files: list[str]
    ) -> bool:
        changed = [name for name, hostname in desired.items() if self._applied.get(name) is not hostname]
        changed.sort(key=lambda name: not desired[name].pem)  # placeholders can wait

        clock = asyncio.get_running_loop().time
        deadline = clock() + STEP_DURATION
        for name in (*(self._applied.keys() - desired.keys()), *changed):
            if clock() > deadline:
                return False
            hostname = desired.get(name)
            if hostname and hostname.has_tls:
                await self._load_certificate(runtime, name, hostname.pem)
            elif name in self._certificate_lines:
                await runtime.remove_certificate(listed_certificate_path(name), LISTED_CRT_LIST_FILE)
                del self._certificate_lines[name]
                unused_files.append(listed_certificate_path(name))

            if hostname:
                self._applied[name] = hostname
            else:
                del self._applied[name]
            await asyncio.sleep(0)  # an unchanged certificate causes no other wait
        return True

    async def _load_certificate(self, runtime: HAProxyClient, name: str, pem: bytes) -> None:
        """Load `pem`, or a placeholder if the name has no certificate at all. One that HAProxy rejects affects only its name."""
        from worker.proxy.local_ca import make_placeholder_certificate  # imported lazily to save memory

        file = listed_certificate_path(name)
        is_loaded = name in self._certificate_lines
        if is_loaded and (not pem or pem == self._processes.read_file(file)):
            return

        pem = pem or make_placeholder_certificate(name)
        try:
            await runtime.set_certificate(file, pem, "" if is_loaded else name, LISTED_CRT_LIST_FILE)
        except CertificateRejected as error:
            log.warning("ignoring the certificate of a listed hostname", hostname=name, error=error.message)
            await runtime.request(f"abort ssl cert {file}")  # an open transaction would block all other certificates
            return
        self._processes.write_files({file: pem})
        self._certificate_lines[name] = _crt_list_line(name)


def _crt_list_line(name: str) -> str:
    return f"{listed_certificate_path(name)} {name}\n"


def _map_commands(current: Mapping[str, str], desired: Mapping[str, str]) -> Iterator[str]:
    for name, service_id in desired.items():
        if current.get(name) != service_id:
            yield f"{'set' if name in current else 'add'} map {LISTED_HOSTS_MAP} {name} {service_id}"
    yield from (f"del map {LISTED_HOSTS_MAP} {name}" for name in current if name not in desired)
