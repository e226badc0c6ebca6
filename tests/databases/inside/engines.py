"""Adapts each database engine to the bank workload.

`running` starts the engine and populates it on first use. `read_state` returns `intact` (the integrity check passed), `money` (the sum
of all balances), `accounts` (their number) and `counts` (transfers per client). `client` is a context manager that yields
transfer(client, count, source, target, money), which returns once the database has acknowledged it.
"""

import os
import shutil
import socket
import sqlite3
import subprocess
import time
from contextlib import closing, contextmanager, suppress
from pathlib import Path


class Sqlite:
    def __init__(self, folder: str) -> None:
        self._file = f"{folder}/bank.db"

    def _open(self):
        db = sqlite3.connect(self._file, isolation_level=None, timeout=60)
        db.execute("PRAGMA journal_mode=WAL")
        db.execute("PRAGMA synchronous=NORMAL")
        return db

    @contextmanager
    def running(self, accounts, money, clients):
        with closing(self._open()) as db:
            if not db.execute("SELECT count(*) FROM sqlite_master").fetchone()[0]:
                db.execute("BEGIN")
                db.execute("CREATE TABLE account (id INTEGER PRIMARY KEY, money INTEGER, note TEXT)")
                db.execute("CREATE TABLE client (id INTEGER PRIMARY KEY, count INTEGER)")
                db.executemany(
                    "INSERT INTO account VALUES (?, ?, ?)", ((id, money, "x" * 1000) for id in range(accounts))
                )
                db.executemany("INSERT INTO client VALUES (?, 0)", ((id,) for id in range(clients)))
                db.execute("COMMIT")
        yield

    def read_state(self, clients):
        with closing(self._open()) as db:
            intact = db.execute("PRAGMA integrity_check").fetchone()[0] == "ok"
            total, number = db.execute("SELECT sum(money), count(*) FROM account").fetchone()
            counts = [count for (count,) in db.execute("SELECT count FROM client ORDER BY id")]
        return {"intact": intact, "money": total, "accounts": number, "counts": counts}

    @contextmanager
    def client(self):
        with closing(self._open()) as db:

            def transfer(client, count, source, target, money):
                db.execute("BEGIN IMMEDIATE")
                for id, change in ((source, -money), (target, money)):
                    db.execute(
                        "UPDATE account SET money = money + ?, note = ? WHERE id = ?", (change, f"{count} " * 100, id)
                    )
                db.execute("UPDATE client SET count = ? WHERE id = ?", (count, client))
                db.execute("COMMIT")

            yield transfer


class Postgres:
    def __init__(self, folder: str) -> None:
        self._data = f"{folder}/postgres"
        self._bin_dir = max(Path("/usr/lib/postgresql").iterdir()) / "bin"

    def _run(self, executable, *arguments, **options):
        return subprocess.Popen(
            [str(self._bin_dir / executable), *arguments],
            user="postgres",
            group="postgres",
            extra_groups=[],
            cwd="/",
            **options,
        )

    @contextmanager
    def running(self, accounts, money, clients):
        if not os.path.exists(self._data):
            self._init_data_dir(f"{self._data}.new")
        settings = (
            "listen_addresses=",
            "unix_socket_directories=/tmp",
            "max_wal_size=16MB",
            "min_wal_size=2MB",
            "shared_buffers=16MB",
        )
        server = self._run("postgres", "-D", self._data, *(word for setting in settings for word in ("-c", setting)))
        try:
            while subprocess.run(["pg_isready", "-q", "-h", "/tmp"], check=False).returncode:
                if server.poll() is not None:
                    raise SystemExit("postgres exited")
                time.sleep(0.05)
            self._populate(accounts, money, clients)
            yield
        finally:
            with suppress(ProcessLookupError):
                server.send_signal(2)  # a fast shutdown
            server.wait()

    def _init_data_dir(self, directory):
        """Initialize the data directory atomically, because a replica can be taken at any moment."""
        shutil.rmtree(directory, ignore_errors=True)
        os.mkdir(directory)
        shutil.chown(directory, "postgres", "postgres")
        if self._run(
            "initdb", "-D", directory, "--auth=trust", "--locale=C", "--wal-segsize=1", stdout=subprocess.DEVNULL
        ).wait():
            raise SystemExit("initdb failed")
        os.rename(directory, self._data)

    def _populate(self, accounts, money, clients):
        with self._session() as execute:
            if execute("SELECT count(*) FROM pg_tables WHERE tablename = 'account'") == ["0"]:
                execute(
                    "BEGIN; CREATE TABLE account (id int PRIMARY KEY, money int, note text);"
                    "CREATE TABLE client (id int PRIMARY KEY, count int);"
                    f"INSERT INTO account SELECT id, {money}, repeat('x', 1000) FROM generate_series(0, {accounts - 1}) id;"
                    f"INSERT INTO client SELECT id, 0 FROM generate_series(0, {clients - 1}) id; COMMIT"
                )

    def read_state(self, clients):
        with self._session() as execute:
            # Check each index against its table, and scan each table in full.
            execute("CREATE EXTENSION IF NOT EXISTS amcheck")
            execute("SELECT bt_index_check('account_pkey', true), bt_index_check('client_pkey', true)")
            money, number = execute("SELECT sum(money), count(*) FROM account")[0].split("|")
            counts = [int(count) for count in execute("SELECT count FROM client ORDER BY id")]
        return {"intact": True, "money": int(money), "accounts": int(number), "counts": counts}

    @contextmanager
    def _session(self):
        command = ["psql", "-h", "/tmp", "-U", "postgres", "-qAtX", "-v", "ON_ERROR_STOP=1"]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)

        def execute(sql):
            process.stdin.write(f"{sql};\n\\echo done\n")
            process.stdin.flush()
            lines = []
            while (line := process.stdout.readline()) != "done\n":
                if not line:
                    raise OSError("psql exited")
                lines.append(line.rstrip("\n"))
            return lines

        try:
            yield execute
        finally:
            with suppress(OSError):
                process.stdin.close()
            process.wait()

    @contextmanager
    def client(self):
        with self._session() as execute:

            def transfer(client, count, source, target, money):
                execute(
                    f"BEGIN; UPDATE account SET money = money - {money}, note = repeat('{count} ', 100) WHERE id = {source};"
                    f"UPDATE account SET money = money + {money}, note = repeat('{count} ', 100) WHERE id = {target};"
                    f"UPDATE client SET count = {count} WHERE id = {client}; COMMIT"
                )

            yield transfer


class Redis:
    """Runs Redis with `appendfsync always`, without which Redis can lose acknowledged writes."""

    def __init__(self, folder: str) -> None:
        self._directory = f"{folder}/redis"

    @contextmanager
    def running(self, accounts, money, clients):
        os.makedirs(self._directory, exist_ok=True)
        settings = (
            "--port",
            "0",
            "--unixsocket",
            "/tmp/redis",
            "--dir",
            self._directory,
            "--appendonly",
            "yes",
            "--appendfsync",
            "always",
        )
        settings += ("--auto-aof-rewrite-min-size", "4mb", "--save", "30 100")
        server = subprocess.Popen(["redis-server", *settings], stdout=subprocess.DEVNULL)
        try:
            while not self._is_ready():
                if server.poll() is not None:
                    raise SystemExit("redis-server exited")
                time.sleep(0.05)
            with self._session() as execute:
                if execute("EXISTS account:0") == ["0"]:
                    pairs = [f"account:{id} {money}" for id in range(accounts)] + [
                        f"client:{id} 0" for id in range(clients)
                    ]
                    execute("MSET " + " ".join(pairs))
            yield
        finally:
            with suppress(ProcessLookupError):
                server.terminate()
            server.wait()

    def _is_ready(self):
        with suppress(OSError), self._session() as execute:
            return execute("PING") == ["PONG"]
        return False

    def read_state(self, clients):
        with self._session() as execute:
            keys = [f"account:{id}" for id in range(int(execute("DBSIZE")[0]) - clients)]
            money = [*map(int, execute("MGET " + " ".join(keys)))]
            counts = [*map(int, execute("MGET " + " ".join(f"client:{id}" for id in range(clients))))]
        return {"intact": True, "money": sum(money), "accounts": len(money), "counts": counts}

    @contextmanager
    def _session(self):
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect("/tmp/redis")
            with connection.makefile("rb") as replies:

                def execute(*commands):
                    connection.sendall("".join(f"{command}\r\n" for command in commands).encode())
                    return [value for _ in commands for value in _read_reply(replies)]

                yield execute

    @contextmanager
    def client(self):
        with self._session() as execute:

            def transfer(client, count, source, target, money):
                execute(
                    "MULTI",
                    f"DECRBY account:{source} {money}",
                    f"INCRBY account:{target} {money}",
                    f"SET client:{client} {count}",
                    "EXEC",
                )

            yield transfer


def _read_reply(replies):
    """Read one Redis reply and return its values as text. Raises OSError on an error reply."""
    line = replies.readline()
    if not line.endswith(b"\r\n") or line[:1] == b"-":
        raise OSError(line.decode() or "redis closed the connection")
    kind, text = line[:1], line[1:-2].decode()
    if kind == b"*":
        return [value for _ in range(int(text)) for value in _read_reply(replies)]
    if kind == b"$":
        return [replies.read(int(text) + 2)[:-2].decode()]
    return [text]


ENGINES = {"postgres": Postgres, "redis": Redis, "sqlite": Sqlite}
