"""Builds generated projects on Docker and on Shoal, editing one input per step. Exits with 1 if a build differs."""

import argparse
import math
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from tests.comparison.builds.differences import DIFFERENCES
from tests.comparison.builds.generate import Generator
from tests.comparison.builds.runner import SequenceRunner
from tests.comparison.builds.targets import CLIENTS, Targets, start_targets


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.comparison.builds", description=__doc__)
    parser.add_argument("--seed", type=int, default=int(time.time()), help="of the first sequence (default: fresh)")
    parser.add_argument("--steps", type=int, default=5, help="in total; each compares one build per client")
    parser.add_argument("--length", type=int, default=5, help="steps per sequence")
    parser.add_argument("--clients", nargs="*", choices=CLIENTS, default=[*CLIENTS], help="default: all")
    parser.add_argument("--jobs", type=int, default=4, help="concurrent sequences")
    parser.add_argument("--release", metavar="COMMIT", default="", help="run this commit instead of the checkout")
    return parser.parse_args()


def check_sequence(targets: Targets, length: int, seed: int) -> SequenceRunner:
    runner = SequenceRunner(targets, Generator(seed))
    runner.run(length)
    for result in runner.failures or ["ok"]:
        print(f"seed {seed}: {result}", flush=True)
    return runner


def main() -> int:
    options = parse_arguments()
    seeds = range(options.seed, options.seed + math.ceil(options.steps / options.length))
    start = time.monotonic()
    with start_targets(options.clients, options.release) as targets, ThreadPoolExecutor(options.jobs) as pool:
        runners = list(pool.map(partial(check_sequence, targets, options.length), seeds))

    counts = Counter({f"accepted: {name}": 0 for name in DIFFERENCES})
    for runner in runners:
        counts.update(runner.counts)
    for name, count in sorted(counts.items()):
        print(f"{count:9} {name}")
    failures = sum(bool(runner.failures) for runner in runners)
    print(f"{failures} of {len(runners)} sequences differ, after {time.monotonic() - start:.0f}s")
    return int(failures > 0 or not counts["steps that gave an image"])


if __name__ == "__main__":
    sys.exit(main())
