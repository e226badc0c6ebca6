"""Chooses the steps of name_steps.py."""

from random import Random

from tests.simulation.sequences.name_checks import NAME_STACKS
from tests.simulation.sequences.name_steps import EDITS


def generate_name_steps(seed: int, length: int) -> list[str]:
    random = Random(f"names {seed}")
    steps: list[str] = []
    for _ in range(length):
        stack = random.choice((*NAME_STACKS, NAME_STACKS[0]))
        settings = random.sample([*EDITS], random.choice((0, 1, 1, 2, 3)))
        steps += [f"name-edit {stack} {setting} {random.choice(EDITS[setting])}" for setting in settings]
        steps.append(_choose_command(random, stack))
    return steps


def _choose_command(random: Random, stack: str) -> str:
    who, other = random.choices(("admin", "user"), (2, 3), k=2)
    command = random.choice(("up", "up", "up", "stack-deploy"))
    weights = {
        f"name-deploy {stack} {who} {command}": 6,
        f"name-redeploy {stack} {who} {other} {command}": 4,
        f"name-break {stack} {who}": 1,
        f"name-commit {stack} {who}": 1.5,
        f"name-rollback {stack} {who} {random.choice(('stack', 'service'))}": 3,
        f"name-apply {stack} {who}": 1.5,
        f"name-update {stack} {who} {random.choice(('none', 'postgres', 'queue'))}": 2,
        f"name-run {stack} {who}": 0.7,
        f"name-down {stack} {who}": 0.5,
        f"name-upgrade {stack}": 2,
    }
    (step,) = random.choices([*weights], [*weights.values()])
    return step
