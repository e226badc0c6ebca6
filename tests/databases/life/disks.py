"""Reads what the servers' disks really hold, without Shoal's help."""

import re
import subprocess
from datetime import datetime
from pathlib import Path
from tempfile import TemporaryDirectory

from examples.lab.host import Host
from examples.lab.layout import LabError
from examples.lab.processes import run
from tests.databases.replica_check import read_replica_metadata
from tests.databases.row_cluster import TARGET, VOLUME


def postgres_program(name: str) -> str:
    return str(max(Path("/usr/lib/postgresql").glob(f"*/bin/{name}")))


def volume_directory(host: Host, name: str = VOLUME) -> Path:
    return host.disk / "shoal/volumes" / name / "_data"


def set_aside_volumes(host: Host) -> list[str]:
    return sorted(path.name for path in (host.disk / "shoal/volumes").glob(f"{VOLUME}.before-*"))


def backup_ids(host: Host) -> set[str]:
    return {path.name for path in (host.disk / "shoal/backups/repositories" / TARGET).glob("snapshots/*")}


def blob_path(host: Host, digest: str) -> Path:
    return host.disk / "shoal/images/blobs" / digest.replace(":", "/")


def _replica_directory(host: Host, name: str = VOLUME) -> Path:
    return host.disk / "shoal/volumes/.copies" / name


def replica_time(host: Host, name: str = VOLUME) -> float:
    """Return the time of the host's replica, or 0 if it has none or is updating it."""
    metadata = read_replica_metadata(_replica_directory(host, name))
    return datetime.fromisoformat(metadata["taken"]).timestamp() if metadata else 0


def read_replica_rows(host: Host) -> set[int]:
    """Return the rows in the host's replica. Raises LabError if there is none, or if it changed meanwhile."""
    taken_at = replica_time(host)
    with TemporaryDirectory(dir="/dev/shm", prefix="shoal-rows-") as copy:
        _copy_database(_replica_directory(host) / "data", copy)
        if not taken_at or replica_time(host) != taken_at:
            raise LabError(f"the replica on {host.name} is being updated")
        return _recover_rows(copy, f"the replica on {host.name}")


def read_volume_rows(host: Host, name: str) -> set[int]:
    """Return the rows in a volume that is not in use. Raises LabError if it has no database."""
    with TemporaryDirectory(dir="/dev/shm", prefix="shoal-rows-") as copy:
        _copy_database(volume_directory(host, name), copy)
        return _recover_rows(copy, f"volume {name} on {host.name}")


def _copy_database(volume: Path, copy: str) -> None:
    run("cp", "--archive", "--no-target-directory", str(volume / "db"), copy)
    Path(copy, "postmaster.pid").unlink(missing_ok=True)


def _recover_rows(directory: str, origin: str) -> set[int]:
    command = [postgres_program("postgres"), "--single", "-F", "-B", "128", "-D", directory, "postgres"]
    result = subprocess.run(
        command, input="SELECT id FROM item\n", user="postgres", cwd="/", capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, f"PostgreSQL does not start on {origin}: {result.stderr}"
    return {*map(int, re.findall(r'id = "(\d+)"', result.stdout))}
