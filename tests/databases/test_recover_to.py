"""Runs `recover-to` of examples/postgres-ha with local PostgreSQL processes, and stand-ins for Patroni and pgBackRest."""

import shutil
import tempfile
from pathlib import Path

import pytest

from tests.databases.patroni_image import EXAMPLE
from tests.harness.machine import run

_STAND_INS = {
    "curl": "true",
    # Keeps the recovered copy, and stops the script before it replaces the database.
    "patronictl": 'mv "$PGDATA.recovered" "$HOME/recovered"; exit 1',
    "pgbackrest": """
        case "$*" in
        check) psql -c 'SELECT pg_switch_wal()' ;;
        *archive-get*) cp "$HOME/archive/$3" "$4" ;;
        *restore)
            cp -a backup "$PGDATA.recovered"
            cd "$PGDATA.recovered"
            touch recovery.signal
            echo "restore_command = 'pgbackrest $1 archive-get %f %p'
                recovery_target_time = '${3#--target=}'
                recovery_target_action = promote" >>postgresql.auto.conf
        esac
    """,
}
_START_MEMBERS = """
    mkdir archive
    initdb --no-sync --wal-segsize=1 primary
    echo "listen_addresses = ''
        unix_socket_directories = '$HOME'
        fsync = off
        wal_keep_size = 128MB # Patroni's default
        archive_mode = on
        archive_command = 'cp %p $HOME/archive/%f'" >>primary/postgresql.conf
    pg_ctl start -D primary -l primary.log -o '-p 5434'
    pg_basebackup -p 5434 --no-sync -c fast -D backup
    pg_basebackup -p 5434 --no-sync -c fast -D standby --write-recovery-conf
    pg_ctl start -D standby -l standby.log
"""


@pytest.fixture
def shell():
    """Yield a function that runs a script as `postgres`, in a temporary directory."""
    binaries = max(Path("/usr/lib/postgresql").glob("*/bin"))
    with tempfile.TemporaryDirectory() as home:
        shutil.chown(home, "postgres")
        shutil.copy(EXAMPLE / "image/bin/recover-to", home)
        for name, script in _STAND_INS.items():
            Path(home, name).write_text(f"#!/bin/sh\n{script}")
            Path(home, name).chmod(0o755)

        as_postgres = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
        variables = [f"HOME={home}", f"PGHOST={home}", f"PGDATA={home}/standby", f"PATH={home}:{binaries}:/usr/bin"]

        def run_script(script):
            return run(*as_postgres, "env", "-i", "-C", home, *variables, "sh", "-ec", script).strip()

        yield run_script
        for pid_file in Path(home).glob("*/postmaster.pid"):
            run_script(f"pg_ctl stop -m immediate -D {pid_file.parent}")


def test_recovery_uses_wal_that_the_former_primary_did_not_archive(shell):
    shell(_START_MEMBERS)
    shell("psql -p 5434 -c 'CREATE TABLE ledger AS SELECT 42'")
    target = shell("psql -p 5434 -Atc 'SELECT now()'")
    shell("psql -p 5434 -c 'DROP TABLE ledger'")

    shell("chmod a-w archive; pg_ctl stop -D primary; chmod u+w archive")
    shell("pg_ctl promote")
    log = shell(f"sh recover-to '{target}' 2>&1 || true")
    assert "the database is unchanged" not in log, log

    shell("pg_ctl start -D recovered -l recovered.log -o '-p 5433'")
    assert shell("psql -p 5433 -Atc 'TABLE ledger'") == "42"
