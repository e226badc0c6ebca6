"""Measures the daemons' memory (PSS): idle after installation, per running container, and idle after `swarm init`."""

from __future__ import annotations

import time
from pathlib import Path

from bench.daemons import IMAGE, SWARM_INIT_REQUEST, BenchDaemon, run_dockerd, run_shoald
from bench.figure import BenchResult

CONTAINERS = 50
STABLE_THRESHOLD = 0.02  # relative change per second below which memory counts as stable


def main() -> list[BenchResult]:
    with run_shoald(new=True) as (ours, _), run_dockerd() as theirs:
        ours.client.get("/nodes")  # returns once the manager has started
        idle, each = measure(ours)
        ours.client.post("/swarm/init", SWARM_INIT_REQUEST)
        values = {"idle_pss_mb": idle, "per_container_mb": each, "idle_manager_pss_mb": stable_pss_mb(ours)}
        if theirs is None:
            return [BenchResult(name=name, value=value, unit="MB") for name, value in values.items()]
        their_idle, their_each = measure(theirs)
        theirs.ensure_swarm()
        return [
            BenchResult(name=name, value=value, unit="MB", peer="docker", peer_value=peer)
            for (name, value), peer in zip(values.items(), (their_idle, their_each, stable_pss_mb(theirs)), strict=True)
        ]


def measure(peer: BenchDaemon) -> tuple[float, float]:
    """Return the idle MB, and the MB that each running container adds to daemons and monitors."""
    idle = stable_pss_mb(peer)
    ids = [start_container(peer) for _ in range(CONTAINERS)]
    loaded = stable_pss_mb(peer)
    for id in ids:
        peer.client.delete(f"/containers/{id}?force=1")
    return idle, (loaded - idle) / CONTAINERS


def start_container(peer: BenchDaemon) -> str:
    id: str = peer.client.post("/containers/create", {"Image": IMAGE, "Cmd": ["sleep", "100000"]})["Id"]
    peer.client.post(f"/containers/{id}/start")
    return id


def stable_pss_mb(peer: BenchDaemon) -> float:
    before = total_pss_mb(peer)
    while True:
        time.sleep(1)
        now = total_pss_mb(peer)
        if abs(now - before) < STABLE_THRESHOLD * before:
            return now
        before = now


def total_pss_mb(peer: BenchDaemon) -> float:
    """Return the PSS in MB of the daemon, its children and the container monitors, excluding container processes."""
    mine = [pid for pid in _pids() if _belongs_to_daemon(pid, peer) and not _is_in_container(pid)]
    return sum(map(pss_bytes, mine)) / 1e6


def list_child_processes(parent: int, name: str) -> list[int]:
    return [pid for pid in _pids() if _parent_pid(pid) == parent and _read_proc_file(pid, "comm").strip() == name]


def _pids() -> list[int]:
    return [int(path.name) for path in Path("/proc").iterdir() if path.name.isdigit()]


def _belongs_to_daemon(pid: int, peer: BenchDaemon) -> bool:
    """Return whether the process or an ancestor is the daemon, or has the daemon's directory in its command line."""
    directory = str(peer.socket.parent.parent if peer.name == "shoal" else peer.socket.parent)
    seen: set[int] = set()
    while pid > 1 and pid not in seen:
        seen.add(pid)
        if pid == peer.main_pid or directory in _read_proc_file(pid, "cmdline"):
            return True
        pid = _parent_pid(pid)
    return False


def _is_in_container(pid: int) -> bool:
    """Return whether the process is in another PID namespace."""
    try:
        return Path(f"/proc/{pid}/ns/pid").readlink() != Path("/proc/self/ns/pid").readlink()
    except OSError:
        return True


def _parent_pid(pid: int) -> int:
    stat = _read_proc_file(pid, "stat")
    return int(stat.rpartition(")")[2].split()[1]) if stat else 0


def pss_bytes(pid: int) -> int:
    lines = _read_proc_file(pid, "smaps_rollup").splitlines()
    return next((int(text.split()[1]) * 1024 for text in lines if text.startswith("Pss:")), 0)


def _read_proc_file(pid: int, name: str) -> str:
    try:
        return Path(f"/proc/{pid}/{name}").read_text(errors="replace")
    except OSError:
        return ""
