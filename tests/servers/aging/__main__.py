"""Runs the guides' procedures in random order on one cluster. Needs root, `make dashboard` and `packaging/setup browser`."""

import argparse
import random

from tests.databases.life.site import log
from tests.servers.aging.runner import aging_runner, generate_steps, parse_steps


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.servers.aging", description=__doc__)
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="default: a fresh one")
    parser.add_argument("--steps", type=int, default=100, help="the number of procedures")
    parser.add_argument("--replay", help="run these procedures instead, such as 'add_server; reboot 1'")
    arguments = parser.parse_args()
    try:
        replayed = parse_steps(arguments.replay) if arguments.replay else []
    except ValueError as error:
        parser.error(str(error))

    if not replayed:
        log(f"seed {arguments.seed}")
    with aging_runner() as runner:
        runner.run(replayed or generate_steps(arguments.seed, arguments.steps, runner.site.history))


if __name__ == "__main__":
    main()
