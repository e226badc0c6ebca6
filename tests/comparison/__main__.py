"""Compares random sequences, or replays given ones, on Docker Engine and on Shoal. Exits with 1 if one differs."""

import argparse
import math
import signal
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.comparison.differences import DIFFERENCES_BY_NAME
from tests.comparison.generate import generate_steps
from tests.comparison.runner import Outcome, run_steps, shrink_failure, split_steps
from tests.comparison.scripts.generate import generate_script_steps
from tests.comparison.scripts.runner import ScriptRunner
from tests.comparison.scripts.targets import start_script_targets
from tests.comparison.several_files import generate_several_files_steps
from tests.comparison.swarm.generate import generate_swarm_steps
from tests.comparison.swarm.runner import SwarmRunner
from tests.comparison.swarm.targets import start_swarm_targets
from tests.comparison.targets import Target
from tests.harness.conda import install_package


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.comparison", description=__doc__)
    parser.add_argument("--swarm", action="store_true", help="compare with Docker Swarm instead of Compose")
    parser.add_argument("--seed", type=int, default=int(time.time()), help="of the first sequence (default: fresh)")
    parser.add_argument("--steps", type=int, default=200, help="in total, including edits and writes")
    parser.add_argument("--length", type=int, default=25, help="steps per sequence")
    parser.add_argument("--jobs", type=int, default=8, help="concurrent sequences")
    parser.add_argument("--release", metavar="COMMIT", default="", help="run this commit instead of the checkout")
    parser.add_argument("--compose", type=Path, help="absolute path of Docker Compose (default: the newest)")
    parser.add_argument("--replay", metavar="STEPS", action="append", help="run these steps, separated by semicolons")
    parser.add_argument("--shrink", action="store_true", help="shorten the sequences that fail")
    parser.add_argument("--verbose", action="store_true", help="print each step and its output")
    return parser.parse_args()


def generate_compose_steps(seed: int, length: int) -> list[str]:
    if seed % 3 == 0:
        return generate_script_steps(seed, length)
    if seed % 3 == 1:
        return generate_several_files_steps(seed, length)
    return generate_steps(seed, length)


def list_sequences(options: argparse.Namespace) -> dict[str, list[str]]:
    if options.replay:
        return {f"replay {number}": split_steps(steps) for number, steps in enumerate(options.replay, 1)}
    seeds = range(options.seed, options.seed + math.ceil(options.steps / options.length))
    generate = generate_swarm_steps if options.swarm else generate_compose_steps
    return {f"seed {seed}": generate(seed, options.length) for seed in seeds}


def check_sequence(targets: list[Target], options: argparse.Namespace, title: str, steps: list[str]) -> Outcome:
    def log(text: str) -> None:
        if options.verbose:
            print(f"{title}: {text}", flush=True)

    runner_type = SwarmRunner if options.swarm else ScriptRunner
    outcome = run_steps(targets, steps, log, runner_type)
    print(f"{title}: {outcome.describe_failure() if outcome.error else 'ok'}", flush=True)
    if outcome.error and options.shrink:
        print(f"{title}, shrunk: {shrink_failure(targets, outcome, runner_type).describe_failure()}", flush=True)
    return outcome


def print_counts(outcomes: list[Outcome], *, is_swarm: bool) -> None:
    counts = Counter(
        {f"accepted: {name}": 0 for name, each in DIFFERENCES_BY_NAME.items() if each.is_swarm == is_swarm}
    )
    for outcome in outcomes:
        counts.update(outcome.counts)
    for name, count in sorted(counts.items()):
        print(f"{count:9} {name}")


def main() -> int:
    signal.signal(signal.SIGINT, signal.default_int_handler)  # or the commands of a background job would ignore Ctrl-C
    options = parse_arguments()
    sequences = list_sequences(options)
    if options.swarm:
        daemons = start_swarm_targets(options.release)
    else:
        compose = options.compose or install_package("docker-compose") / "bin/docker-compose"
        daemons = start_script_targets(compose, options.release)
    start = time.monotonic()
    with daemons as targets, ThreadPoolExecutor(options.jobs) as pool:
        outcomes = list(pool.map(partial(check_sequence, targets, options), sequences, sequences.values()))

    print_counts(outcomes, is_swarm=options.swarm)
    steps = [step for outcome in outcomes for step in outcome.performed]
    commands = sum(step.startswith(("compose", "stack", "service", "apply", "rollback")) for step in steps)
    failures = sum(outcome.error is not None for outcome in outcomes)
    elapsed = time.monotonic() - start
    print(f"{len(steps)} steps ({commands} commands) in {elapsed:.0f}s: {failures} of {len(outcomes)} sequences differ")
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
