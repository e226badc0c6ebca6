"""Writes numbered rows to PostgreSQL from outside the cluster, and records which ones were acknowledged."""

import itertools
import select
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from examples.lab.host import Host
from examples.lab.processes import load_factor, run
from tests.databases.life.disks import postgres_program
from tests.databases.life.site import Site

WRITE_INTERVAL = 0.1  # seconds
RECONNECT_DELAY = 0.5  # seconds
RESPONSE_TIMEOUT = 3  # seconds


class RowClient:
    """Connects to the published port of each server in turn, as a client with round-robin DNS does."""

    def __init__(self, site: Site) -> None:
        self.last_acknowledged = 0
        self._site = site
        self._acknowledged: dict[int, float] = {}
        self._row_ids = itertools.count(1)
        self._stopping = threading.Event()

    def acknowledged(self) -> dict[int, float]:
        """Return the time of each row's acknowledgment, on the servers' clock."""
        return self._acknowledged.copy()

    def query(self, sql: str) -> str:
        """Run SQL on a new connection. Raises LabError."""
        return run(*self._psql(self._site.running[0]), "--command", sql, timeout=RESPONSE_TIMEOUT * load_factor())

    def read_rows(self) -> set[int]:
        return {*map(int, self.query("SELECT id FROM item").split())}

    @contextmanager
    def writing(self) -> Iterator[None]:
        thread = threading.Thread(target=self._write)
        thread.start()
        try:
            yield
        finally:
            self._stopping.set()
            thread.join()

    def _psql(self, host: Host) -> list[str]:
        connection = f"host={host.ip} user=postgres sslmode=disable gssencmode=disable"
        return self._site.outside(postgres_program("psql"), "-qAtX", "--set=ON_ERROR_STOP=1", connection)

    def _write(self) -> None:
        for host in itertools.cycle(self._site.lab.hosts):
            if host.init is not None:
                self._write_until_failure(host)
            if self._stopping.wait(RECONNECT_DELAY):
                return

    def _write_until_failure(self, host: Host) -> None:
        pipe = subprocess.PIPE
        with subprocess.Popen(self._psql(host), bufsize=0, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL) as psql:
            with suppress(BrokenPipeError):
                while self._insert_row(psql) and not self._stopping.wait(WRITE_INTERVAL):
                    pass
            psql.kill()

    def _insert_row(self, psql: subprocess.Popen[bytes]) -> bool:
        """Return whether the row was acknowledged. psql exits on an error, so it echoes the ID only after the commit."""
        row = next(self._row_ids)
        psql.stdin.write(f"INSERT INTO item VALUES ({row});\n\\echo {row}\n".encode())
        readable, _, _ = select.select([psql.stdout], [], [], RESPONSE_TIMEOUT)
        if not readable or psql.stdout.readline() != b"%d\n" % row:
            return False
        self._acknowledged[row] = self._site.now()
        self.last_acknowledged = row
        return True
