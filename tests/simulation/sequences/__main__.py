"""Runs random sequences, or replays one. Exits with 1 if an invariant was violated, or never applied in a long run."""

import argparse
import gc
import logging
import sys
import time

import structlog

from tests.simulation.sequences.consent import checking_cluster
from tests.simulation.sequences.generate import count_steps, generate_steps, has_previews
from tests.simulation.sequences.generate_names import generate_name_steps
from tests.simulation.sequences.generate_roles import generate_role_steps
from tests.simulation.sequences.invariants import APPLIED, list_invariants
from tests.simulation.sequences.real import lab_cluster
from tests.simulation.sequences.runner import run_steps, shrink_steps
from tests.simulation.sequences.target import Violation

LONG_RUN = 5000  # steps in which every invariant must apply


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.sequences", description=__doc__)
    parser.add_argument(
        "--seed", type=int, default=int(time.time()), help="of the first sequence (default: a fresh one)"
    )
    parser.add_argument("--steps", type=int, default=1000, help="in total, not counting file edits")
    parser.add_argument("--length", type=int, default=25, help="steps per sequence")
    parser.add_argument("--lab", action="store_true", help="use three real nodes instead of virtual time")
    parser.add_argument("--previews", action="store_true", help="skip the seeds that have no preview environments")
    parser.add_argument("--names", action="store_true", help="run only deploy users and admins on shared networks")
    parser.add_argument("--roles", action="store_true", help="run only the steps that try the limits of each role")
    parser.add_argument("--replay", metavar="STEPS", help="run these steps, separated by semicolons")
    parser.add_argument("--shrink", action="store_true", help="shorten the sequences that fail in virtual time")
    parser.add_argument("--verbose", action="store_true", help="print each step and command")
    return parser.parse_args()


def check_sequence(title: str, steps: list[str], options: argparse.Namespace) -> bool:
    performed = []

    def log(text: str) -> None:
        if not text.startswith(" "):
            performed.append(text)
        if options.verbose:
            print(text, file=sys.__stdout__, flush=True)

    try:
        run_steps(steps, lab_cluster if options.lab else checking_cluster, log)
    except Violation as violation:
        shown = shrink_steps(performed, violation.invariant) if options.shrink else performed
        print(f"{title}: {violation}\n  --replay '{'; '.join(shown)}'", flush=True)
        return False
    return True


def report_invariants() -> list[str]:
    """Print how often each invariant applied, and return those that never did."""
    names = list_invariants()
    for name in names:
        print(f"{APPLIED[name]:9} {name}")
    return [name for name in names if not APPLIED[name]]


def main() -> int:
    options = parse_arguments()
    gc.freeze()
    gc.set_threshold(50_000)
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    if options.replay:
        return int(not check_sequence("replay", [step.strip() for step in options.replay.split(";")], options))

    total = 0
    failures = 0
    seed = options.seed
    while total < options.steps:
        while options.previews and not has_previews(seed):
            seed += 1
        if options.names:
            steps = generate_name_steps(seed, options.length)
        elif options.roles:
            steps = generate_role_steps(seed, options.length)
        else:
            steps = generate_steps(seed, options.length, is_virtual=not options.lab)
        failures += not check_sequence(f"seed {seed}", steps, options)
        total += count_steps(steps)
        seed += 1
    unused = report_invariants()
    print(f"{total} steps from seeds {options.seed} to {seed - 1}: {failures} sequences with a violation")
    if unused and total >= LONG_RUN and not (options.lab or options.previews or options.names or options.roles):
        print(f"these invariants never applied: {', '.join(unused)}")
        return 1
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
