"""Test replication, failover, moves and restores of database volumes under load: `python -m tests.databases --copies 100 --moves 100`.

Requires root and Debian's postgresql and redis-server. Host logs are kept on failure.
"""

import argparse
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path
from statistics import median

from tests.databases.bank_cluster import BankCluster, bank_cluster
from tests.databases.inside.engines import ENGINES
from tests.databases.rounds import FAULTS, RoundRunner

ROUND_KINDS = ("copies", "losses", "moves", "restores")


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.databases", description=__doc__)
    for what in ROUND_KINDS:
        parser.add_argument(f"--{what}", type=int, default=3, help=f"minimum number of {what}")
    parser.add_argument("--each", type=int, default=1, help="number of databases per engine")
    parser.add_argument("--kinds", default=",".join(ENGINES), help="comma-separated database engines")
    parser.add_argument("--accounts", type=int, default=2000, help="number of accounts per database, about 1 kB each")
    parser.add_argument("--pace", type=float, default=0.02, help="seconds between each client's transfers")
    parser.add_argument("--faults", default=",".join(FAULTS), help="comma-separated faults to inject")
    parser.add_argument("--seed", type=int, default=1, help="random seed for the faults")
    parser.add_argument("--disk", type=Path, default=Path("/var/tmp"), help="directory on a real disk")
    given = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated by a signal"))  # so that the lab is torn down
    began = time.monotonic()

    def log_progress(text: str) -> None:
        print(f"{time.monotonic() - began:7.1f} {text}", flush=True)

    names = [f"{kind}{number}" for number in range(1, given.each + 1) for kind in given.kinds.split(",")]
    with bank_cluster(given.disk, names, given.accounts, given.pace) as made:
        try:
            rounds = RoundRunner(made, given.seed, [*filter(None, given.faults.split(","))], log_progress)
            rounds.prepare()
            done = Counter[str]()
            while left := [what for what in ROUND_KINDS if done[what] < getattr(given, what)]:
                for what in left:
                    done[what] += getattr(rounds, what)()
                    rounds.settle()
                    log_progress(
                        f"all totals are correct after {', '.join(f'{count} {what}' for what, count in done.items())}"
                    )
            log_progress(f"faults: {dict(rounds.faults)}; the leader changed at least {len(rounds.leaders) - 1} times")
            log_progress(
                f"{sum(made.history(name).setbacks for name in names)} starts lost transfers that were not yet replicated"
            )
            if still := made.stood_still():
                log_progress(
                    f"containers were paused for replication for at most {max(still.values()):.2%} of the time"
                )
            if found := made.stops():
                log_progress(
                    f"downtime of moved or restarted databases: median {median(found):.1f} s, maximum {max(found):.1f} s"
                )
        except BaseException as error:
            log_progress(f"seed {given.seed} failed: {error}")
            _save_logs(made)
            raise
    return 0


def _save_logs(made: BankCluster) -> None:
    folder = Path(tempfile.mkdtemp(prefix="shoal-databases-"))
    shutil.copytree(made.folder / "ledger", folder / "ledger")
    for host in made.made.hosts:
        shutil.copy(host.log, folder / f"{host.name}.log")
    print(f"logs: {folder}", file=sys.stderr)


if __name__ == "__main__":
    sys.exit(main())
