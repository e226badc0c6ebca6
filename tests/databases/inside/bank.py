"""Transfers money continuously between accounts in a database.

Runs in a container as `python3 -m tests.databases.inside.bank KIND NAME`.

The database is in /data. The state at startup, each acknowledged transfer and the shutdown are appended as JSON lines to
/ledger/NAME, which is not on a volume. If NAME is `check`, it only prints the state.

Use only the standard library: the container runs the host's Python.
"""

import json
import os
import random
import signal
import sqlite3
import sys
import threading
import time

from tests.databases.inside.engines import ENGINES

ACCOUNTS = int(os.environ.get("ACCOUNTS", "2000"))  # 1 kB each, except in Redis
INITIAL_BALANCE = 100  # per account
CLIENTS = 2
PACE = float(os.environ.get("PACE", "0.02"))  # seconds between a client's transfers


class Ledger:
    def __init__(self, path: str) -> None:
        self._file = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
        self._run = f"{time.time():.6f}"

    def write(self, **line: object) -> None:
        os.write(self._file, json.dumps({"run": self._run, "at": time.time(), **line}).encode() + b"\n")


def serve(engine, ledger: Ledger, stop: threading.Event) -> None:
    """Run the clients. Each transaction moves money and increments its client's transfer count."""

    def run_client(client: int) -> None:
        try:
            with engine.client() as transfer:
                count = counts[client]
                while not stop.wait(PACE):
                    source, target = sorted(random.sample(range(ACCOUNTS), 2))
                    transfer(client, count + 1, source, target, random.randint(1, 9))
                    count += 1
                    ledger.write(client=client, count=count)
        except (OSError, sqlite3.Error) as error:
            if not stop.is_set():
                ledger.write(error=f"{type(error).__name__}: {error}")
        finally:
            stop.set()

    state = engine.read_state(CLIENTS)
    ledger.write(**state)
    counts = state["counts"]
    clients = [threading.Thread(target=run_client, args=(client,)) for client in range(CLIENTS)]
    for client in clients:
        client.start()
    for client in clients:
        client.join()


def main() -> None:
    kind, name = sys.argv[1:]
    stop = threading.Event()
    for signum in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signum, lambda *_: stop.set())
    engine = ENGINES[kind](os.environ.get("DATA", "/data"))
    if name == "check":
        with engine.running(ACCOUNTS, INITIAL_BALANCE, CLIENTS):
            print(json.dumps(engine.read_state(CLIENTS)))
        return
    ledger = Ledger(f"/ledger/{name}")
    with engine.running(ACCOUNTS, INITIAL_BALANCE, CLIENTS):
        serve(engine, ledger, stop)
    ledger.write(ended=True)


if __name__ == "__main__":
    main()
