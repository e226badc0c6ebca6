"""Check that no daemon's memory grows after warm-up under a steady, fault-free workload: `python -m tests.chaos.steady --minutes 30`."""

import argparse
import signal
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from statistics import median

from examples.lab.hosts import Host
from tests.chaos.workload import SimulatedUser
from tests.harness.lab import ClusterLab, lab

WARMUP_MINUTES = 5.0  # memory may grow during this time
MAX_GROWTH_RATIO = 1.05  # late median divided by the median just after warm-up
SNAPSHOT_INTERVAL = "300"  # log entries, which a manager keeps in memory until a snapshot
MEAN_STEP_DELAY = 0.5  # seconds
_SAMPLE_INTERVAL = 10.0  # seconds
MemorySamples = dict[str, list[tuple[float, float]]]  # daemon → (minutes since the start, anonymous RSS in MiB)


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.chaos.steady", description=__doc__)
    parser.add_argument("--minutes", type=float, default=30.0, help="duration of the workload")
    parser.add_argument("--workers", type=int, default=2, help="number of simulated users")
    given = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated by a signal"))  # so that the lab is torn down
    with lab(managers=1, workers=1) as made:
        made.cluster.ask("swarm", "update", "--snapshot-interval", SNAPSHOT_INTERVAL)
        workers = [SimulatedUser(number, made.hosts) for number in range(given.workers)]
        with _running_workload(workers):
            memory = sample_memory(made, given.minutes)
        for worker in workers:
            worker.prove()
            print("work:", dict(sorted(worker.outcomes.items())))
    grown = [line for daemon, values in memory.items() if (line := describe_growth(daemon, values))]
    wrong = [*grown, *(line for worker in workers for line in worker.hung)]
    print("\n".join(wrong) or "no daemon's memory has grown")
    return bool(wrong)


@contextmanager
def _running_workload(workers: list[SimulatedUser]) -> Iterator[None]:
    over = threading.Event()
    with ThreadPoolExecutor(len(workers)) as pool:
        works = [pool.submit(worker.run, lambda: not over.is_set(), MEAN_STEP_DELAY) for worker in workers]
        try:
            yield
        finally:
            over.set()
        for work in works:
            work.result()


def sample_memory(made: ClusterLab, minutes: float) -> MemorySamples:
    """Sample each daemon's memory over time, printing one line per minute."""
    memory: MemorySamples = {}
    began, told = time.monotonic(), 0
    while (passed := (time.monotonic() - began) / 60) < minutes:
        for host in made.hosts:
            for daemon, size in _daemon_rss(host):
                memory.setdefault(daemon, []).append((passed, size))
        if passed >= told:
            print(f"{passed:5.1f} min", *(f"{name} {values[-1][1]:.1f}" for name, values in memory.items()), flush=True)
            told += 1
        time.sleep(_SAMPLE_INTERVAL)
    return memory


def _daemon_rss(host: Host) -> Iterator[tuple[str, float]]:
    for name, process in (("shoald", host.shoald), ("manager", host.manager)):
        if process is not None:
            status = Path(f"/proc/{process.pid}/status").read_text()
            size = next(line.split()[1] for line in status.splitlines() if line.startswith("RssAnon"))
            yield f"{host.name}/{name}", int(size) / 1024


def describe_growth(daemon: str, values: list[tuple[float, float]]) -> str:
    """Return an error message if memory grew too much between the end of warm-up and the end of the run, otherwise ""."""
    last = values[-1][0]
    span = (last - WARMUP_MINUTES) / 4
    early = [size for at, size in values if WARMUP_MINUTES <= at <= WARMUP_MINUTES + span]
    late = [size for at, size in values if at >= last - span]
    if not early or median(late) <= median(early) * MAX_GROWTH_RATIO:
        return ""
    return f"{daemon} has grown from {median(early):.1f} to {median(late):.1f} MiB"


if __name__ == "__main__":
    sys.exit(main())
