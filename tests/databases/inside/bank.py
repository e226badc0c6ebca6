"""`python3 -m tests.databases.inside.bank KIND NAME` in a container: a database with accounts between which money moves all the time.

Its files are in /data. What it finds when it starts, each transfer that the database has acknowledged, and its end are lines of
JSON in /ledger/NAME, which is on no volume. With `check` in place of NAME, it only prints what it finds.

Standard library only: the container has the machine's Python.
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

ACCOUNTS = int(os.environ.get("ACCOUNTS", "2000"))  # a kilobyte each, but for Redis
INITIAL_BALANCE = 100  # of each account at the beginning
CLIENTS = 2
PACE = float(os.environ.get("PACE", "0.02"))  # seconds between a client's transfers


class Ledger:
    def __init__(self, path: str) -> None:
        self._file = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
        self._run = f"{time.time():.6f}"

    def write(self, **line: object) -> None:
        os.write(self._file, json.dumps({"run": self._run, "at": time.time(), **line}).encode() + b"\n")


def serve(engine, ledger: Ledger, over: threading.Event) -> None:
    """Each client moves money and counts its transfers, in one transaction."""

    def run_client(client: int) -> None:
        try:
            with engine.client() as transfer:
                count = counts[client]
                while not over.wait(PACE):
                    one, other = sorted(random.sample(range(ACCOUNTS), 2))
                    transfer(client, count + 1, one, other, random.randint(1, 9))
                    count += 1
                    ledger.write(client=client, count=count)
        except (OSError, sqlite3.Error) as error:
            if not over.is_set():
                ledger.write(error=f"{type(error).__name__}: {error}")
        finally:
            over.set()

    found = engine.found(CLIENTS)
    ledger.write(**found)
    counts = found["counts"]
    clients = [threading.Thread(target=run_client, args=(client,)) for client in range(CLIENTS)]
    for client in clients:
        client.start()
    for client in clients:
        client.join()


def main() -> None:
    kind, name = sys.argv[1:]
    over = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: over.set())
    engine = ENGINES[kind](os.environ.get("DATA", "/data"))
    if name == "check":
        with engine.running(ACCOUNTS, INITIAL_BALANCE, CLIENTS):
            print(json.dumps(engine.found(CLIENTS)))
        return
    ledger = Ledger(f"/ledger/{name}")
    with engine.running(ACCOUNTS, INITIAL_BALANCE, CLIENTS):
        serve(engine, ledger, over)
    ledger.write(ended=True)


if __name__ == "__main__":
    main()
