"""Tests that no connection is refused while NAT rules are replaced.

The race lasts about a microsecond per commit, so its tests commit thousands of times while a client connects in a loop.
"""

import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial

import pytest

from worker.network.kernel import namespaces
from worker.network.kernel.nft import STANDBY_TABLE_SUFFIX, NftContext, NftError
from worker.network.services import balance
from worker.network.services.ingress import ingress_table_script

TABLE = "shoal_test"
PORT = balance.nft_port_frontend("tcp", 8080)
TWO_BACKENDS = {PORT: ("127.0.1.1 . 80", "127.0.1.2 . 80")}
THREE_BACKENDS = {PORT: ("127.0.1.1 . 80", "127.0.1.2 . 80", "127.0.1.3 . 80")}
ROUNDS = 1000

# Connects to itself through the published port. For each line of input, it prints the number of failed connections so far.
CLIENT_SCRIPT = """
import select, socket, struct, sys
listener = socket.create_server(("", 80))
failures = 0
while True:
    with socket.socket() as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))  # avoids TIME_WAIT
        error = client.connect_ex(("127.0.0.1", 8080))
    if error:
        failures += 1
    else:
        listener.accept()[0].close()

    readable, _, _ = select.select([sys.stdin], [], [], 0)
    if readable:
        if not sys.stdin.readline():
            break
        print(failures, flush=True)
"""

render_table = partial(ingress_table_script, TWO_BACKENDS, balance.IngressMesh())


class NftUnderLoad(NftContext):
    """Collects the client's failure count after each commit, so that no connection attempt spans two commits."""

    def __init__(self, client: subprocess.Popen) -> None:
        super().__init__()
        self._client = client
        self.failed_connections = None

    def apply(self, script: str) -> str:
        output = super().apply(script)
        print(file=self._client.stdin, flush=True)
        self.failed_connections = int(self._client.stdout.readline())
        return output


@contextmanager
def connection_load() -> Iterator[NftUnderLoad]:
    command = [sys.executable, "-c", CLIENT_SCRIPT]
    with (
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client,
        closing(NftUnderLoad(client)) as nft,
    ):
        yield nft


def run_under_load(scenario: Callable[[NftContext], None]) -> int:
    """Run `scenario` in a new namespace that publishes the port, and return the number of failed connections."""

    def run() -> int:
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        with closing(NftContext()) as nft:
            nft.replace_nat_table(TABLE, render_table)

        with connection_load() as nft:
            scenario(nft)
            assert nft.apply("list tables") == f"table inet {TABLE}\n"
            return nft.failed_connections

    with ThreadPoolExecutor(1) as pool:
        return pool.submit(namespaces.run_in_temporary_netns, run).result()


def test_backend_changes_refuse_no_connection() -> None:
    def scale_up_and_down(nft: NftContext) -> None:
        for _ in range(ROUNDS):
            nft.apply(balance.nft_frontend_update_script(TABLE, TWO_BACKENDS, THREE_BACKENDS))
            nft.apply(balance.nft_frontend_update_script(TABLE, THREE_BACKENDS, TWO_BACKENDS))

    assert run_under_load(scale_up_and_down) == 0


def test_table_replacement_refuses_no_connection() -> None:
    def replace_repeatedly(nft: NftContext) -> None:
        for _ in range(ROUNDS):
            nft.replace_nat_table(TABLE, render_table)

    assert run_under_load(replace_repeatedly) == 0


def test_table_replacement_removes_the_standby_table_of_a_crashed_daemon() -> None:
    def crash_and_restart(nft: NftContext) -> None:
        nft.apply(render_table(TABLE + STANDBY_TABLE_SUFFIX))
        nft.replace_nat_table(TABLE, render_table)

    assert run_under_load(crash_and_restart) == 0


def test_rejected_replacement_keeps_the_old_table() -> None:
    def render_invalid_table(name: str) -> str:
        if name == TABLE:
            return f"add rule inet {name} missing accept"
        return render_table(name)

    def fail_to_replace(nft: NftContext) -> None:
        with pytest.raises(NftError):
            nft.replace_nat_table(TABLE, render_invalid_table)

    assert run_under_load(fail_to_replace) == 0


def test_new_table_needs_no_standby() -> None:
    rendered = []

    def render_empty_table(name: str) -> str:
        rendered.append(name)
        return f"table inet {name}"

    def create_and_replace(nft: NftContext) -> None:
        nft.replace_nat_table("new", render_empty_table)
        nft.replace_nat_table("new", render_empty_table)
        nft.apply("delete table inet new")

    run_under_load(create_and_replace)
    assert rendered == ["new", "new" + STANDBY_TABLE_SUFFIX, "new"]
