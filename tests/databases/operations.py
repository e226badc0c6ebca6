"""Run random operations against a real database in the lab: `python -m tests.databases.operations mariadb`.

`postgres` and `mariadb` run the data safety model (tests/simulation/data_safety). `life` reboots, restores and replaces servers.
`disturbances` checks that Shoal leaves an application alone through failures that it survives on its own.
Requires root, restic, and Debian's postgresql or mariadb-server-core and mariadb-client-core. Host logs are kept on failure.
"""

import argparse
import random
import signal
import sys
import time
from pathlib import Path

from tests.databases.life.disturbances import runner as disturbances
from tests.databases.life.disturbances.site import Topology
from tests.databases.life.runner import generate_steps, parse_steps, run_life
from tests.databases.row_cluster import ENGINES, LabDatabaseCluster, keep_logs_on_failure, lab_database_cluster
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


def run_data_safety_model(args: argparse.Namespace) -> None:
    started = time.monotonic()

    def log_progress(text: str) -> None:
        print(f"{time.monotonic() - started:7.1f} {text} [{model.checked_rows} rows checked]", flush=True)

    with lab_database_cluster(args.disk, ENGINES[args.mode]) as cluster, keep_logs_on_failure(cluster.lab):
        model = DataSafetyModel(cluster, args.seed, log_progress, StackSettings())
        if args.tour:
            run_tour(model, cluster)
        model.run(args.steps, pauses=PAUSES)
        log_progress("no row was lost silently")


def run_disturbances(args: argparse.Namespace) -> None:
    default_managers = 3 if args.servers >= 3 else 1
    topology = Topology(args.servers, min(args.managers or default_managers, default_managers))
    if not args.replay:
        print(f"seed {args.seed} with {topology}", flush=True)
    steps = args.replay or disturbances.generate_steps(args.seed, args.steps, args.servers)
    disturbances.run_disturbances(topology, steps, args.disk, args.release)


def parse_arguments() -> argparse.Namespace:
    shared = argparse.ArgumentParser(add_help=False)
    shared.add_argument("--steps", type=int, default=10, help="number of random operations")
    shared.add_argument("--disk", type=Path, default=Path("/var/tmp"), help="directory on a real disk")

    parser = argparse.ArgumentParser("python -m tests.databases.operations", description=__doc__)
    modes = parser.add_subparsers(dest="mode", required=True)
    for engine in ENGINES:
        model = modes.add_parser(engine, parents=[shared])
        model.add_argument("--seed", type=int, default=1, help="random seed for the operations")
        model.add_argument("--tour", action="store_true", help="first run every command once, in a fixed order")

    fresh = argparse.ArgumentParser(add_help=False, parents=[shared])
    fresh.add_argument("--seed", type=int, default=random.randrange(10**6), help="random seed (default: a fresh one)")

    life = modes.add_parser("life", parents=[fresh])
    life.add_argument("--servers", type=int, choices=(2, 3), default=3)
    life.add_argument("--replay", type=parse_steps, help="run these steps, such as 'deploy; reboot leader'")

    disturbed = modes.add_parser("disturbances", parents=[fresh])
    disturbed.add_argument("--servers", type=int, choices=(1, 2, 3, 4), default=3)
    disturbed.add_argument("--managers", type=int, choices=(1, 3), help="of three or four servers (default: 3)")
    disturbed.add_argument(
        "--replay", type=disturbances.parse_steps, help="run these steps, such as 'disk_stall 12 primary; full_run 5'"
    )
    disturbed.add_argument("--release", metavar="COMMIT", help="run this commit instead of the checkout")
    return parser.parse_args()


def main() -> int:
    args = parse_arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated by a signal"))  # so that the lab is torn down
    if args.mode in ENGINES:
        run_data_safety_model(args)
    elif args.mode == "disturbances":
        run_disturbances(args)
    elif args.replay:
        run_life(args.servers, args.replay, args.disk)
    else:
        print(f"seed {args.seed} on {args.servers} servers", flush=True)
        run_life(args.servers, generate_steps(args.seed, args.steps), args.disk)
    return 0


if __name__ == "__main__":
    sys.exit(main())
