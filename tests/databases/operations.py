"""Run the data safety model (tests/simulation/data_safety) against a real database: `python -m tests.databases.operations mariadb`.

Requires root, restic, and Debian's postgresql or mariadb-server-core and mariadb-client-core. Host logs are kept on failure.
"""

import argparse
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

from tests.databases.row_cluster import ENGINES, LabDatabaseCluster, lab_database_cluster
from tests.simulation.data_safety.model import DataSafetyModel, StackSettings

PAUSES = (0, 4, 16, 40)  # seconds
# Runs every command once, in an order in which the cluster accepts it. Each entry is an operation, a node and a pause in seconds.
# "primary" is the volume's node, "other" is another running node, and "failed" is the node that was last powered off.
TOUR = (
    *(
        ("up", "", 50),
        ("back_up_cluster", "", 0),
        ("run_container", "other", 0),
        ("move", "other", 30),
        ("rename", "", 12),
    ),
    *(("rollback", "", 12), ("restore_cluster", "", 40), ("stop", "", 0), ("prune", "primary", 0), ("scale", "", 0)),
    *(("scale", "", 12), ("back_up", "", 4), ("crash", "primary", 50), ("boot", "failed", 16), ("revert", "", 30)),
    *(("restore", "other", 20), ("upgrade", "", 16), ("drain", "primary", 40), ("remove_node", "primary", 40)),
    *(("boot", "failed", 10), ("down", "", 0), ("up", "", 16), ("down_volumes", "", 4)),
)


def run_tour(model: DataSafetyModel, cluster: LabDatabaseCluster) -> None:
    failed = ""
    for operation, role, pause in TOUR:
        other = next(node for node in cluster.nodes if node != cluster.primary and cluster.is_connected(node))
        node = {"primary": cluster.primary, "other": other, "failed": failed, "": ""}[role]
        failed = node if operation in ("crash", "remove_node") else failed
        model.apply(operation, node, pause)


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.databases.operations", description=__doc__)
    parser.add_argument("engine", choices=ENGINES)
    parser.add_argument("--steps", type=int, default=10, help="number of random operations")
    parser.add_argument("--seed", type=int, default=1, help="random seed for the operations")
    parser.add_argument("--tour", action="store_true", help="first run every command once, in a fixed order")
    parser.add_argument("--disk", type=Path, default=Path("/var/tmp"), help="directory on a real disk")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated by a signal"))  # so that the lab is torn down
    started = time.monotonic()

    def log_progress(text: str) -> None:
        print(f"{time.monotonic() - started:7.1f} {text} [{model.checked_rows} rows checked]", flush=True)

    with lab_database_cluster(args.disk, ENGINES[args.engine]) as cluster:
        model = DataSafetyModel(cluster, args.seed, log_progress, StackSettings())
        try:
            if args.tour:
                run_tour(model, cluster)
            model.run(args.steps, pauses=PAUSES)
        except BaseException:
            directory = Path(tempfile.mkdtemp(prefix="shoal-databases-"))
            for host in cluster.lab.hosts:
                shutil.copy(host.log, directory / f"{host.name}.log")
            print(f"logs: {directory}", file=sys.stderr)
            raise
        log_progress("no row was lost silently")
    return 0


if __name__ == "__main__":
    sys.exit(main())
