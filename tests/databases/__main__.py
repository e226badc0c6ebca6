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
    for round_kind in ROUND_KINDS:
        parser.add_argument(f"--{round_kind}", type=int, default=3, help=f"minimum number of {round_kind}")
    parser.add_argument("--each", type=int, default=1, help="number of databases per engine")
    parser.add_argument("--kinds", default=",".join(ENGINES), help="comma-separated database engines")
    parser.add_argument("--accounts", type=int, default=2000, help="number of accounts per database, about 1 kB each")
    parser.add_argument("--pace", type=float, default=0.02, help="seconds between each client's transfers")
    parser.add_argument("--faults", default=",".join(FAULTS), help="comma-separated faults to inject")
    parser.add_argument("--seed", type=int, default=1, help="random seed for the faults")
    parser.add_argument("--disk", type=Path, default=Path("/var/tmp"), help="directory on a real disk")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated by a signal"))  # so that the lab is torn down
    started = time.monotonic()

    def log_progress(text: str) -> None:
        print(f"{time.monotonic() - started:7.1f} {text}", flush=True)

    names = [f"{kind}{number}" for number in range(1, args.each + 1) for kind in args.kinds.split(",")]
    with bank_cluster(args.disk, names, args.accounts, args.pace) as cluster:
        try:
            rounds = RoundRunner(cluster, args.seed, [*filter(None, args.faults.split(","))], log_progress)
            rounds.prepare()
            completed = Counter[str]()
            while remaining := [
                round_kind for round_kind in ROUND_KINDS if completed[round_kind] < getattr(args, round_kind)
            ]:
                for round_kind in remaining:
                    completed[round_kind] += getattr(rounds, round_kind)()
                    rounds.settle()
                    log_progress(
                        f"all totals are correct after {', '.join(f'{count} {round_kind}' for round_kind, count in completed.items())}"
                    )
            log_progress(f"faults: {dict(rounds.faults)}; the leader changed at least {len(rounds.leaders) - 1} times")
            log_progress(
                f"{sum(cluster.check_ledger(name).lossy_starts for name in names)} starts lost transfers that were not yet replicated"
            )
            if paused := cluster.paused_fractions():
                log_progress(
                    f"containers were paused for replication for at most {max(paused.values()):.2%} of the time"
                )
            if downtimes := cluster.all_downtimes():
                log_progress(
                    f"downtime of moved or restarted databases: median {median(downtimes):.1f} s, maximum {max(downtimes):.1f} s"
                )
        except BaseException as error:
            log_progress(f"seed {args.seed} failed: {error}")
            _save_logs(cluster)
            raise
    return 0


def _save_logs(cluster: BankCluster) -> None:
    directory = Path(tempfile.mkdtemp(prefix="shoal-databases-"))
    shutil.copytree(cluster.directory / "ledger", directory / "ledger")
    for host in cluster.lab.hosts:
        shutil.copy(host.log, directory / f"{host.name}.log")
    print(f"logs: {directory}", file=sys.stderr)


if __name__ == "__main__":
    sys.exit(main())
