"""Turns a seed into steps of trigger_steps.py."""

from random import Random

from tests.simulation.sequences.trigger_steps import JOBS, SETTINGS, TRIGGERS, UP_FLAGS

_COMMANDS = (
    "compose stop",
    "compose start",
    "compose restart",
    "compose create",
    "compose -p batch start",
    "compose -p batch restart",
    "rollback --yes",
    "down",
)


def generate_trigger_steps(seed: int, length: int) -> list[str]:
    random = Random(seed)
    steps = ["trigger-up plain"]
    while len(steps) < length:
        job = random.choice(JOBS)
        node = random.randrange(3)
        weights = {
            f"trigger-set {job} {random.choice([*TRIGGERS])}": 3,
            f"trigger-toggle {random.choice(('service', 'service', 'hook'))} {random.choice([*SETTINGS])}": 3,
            f"trigger-up {random.choice([*UP_FLAGS])}": 2,
            "trigger-up-again": 1,
            f"trigger-up-named {job}": 1,
            "trigger-break": 1,
            f"trigger-run {job}": 2,
            f"trigger-command {random.choice(_COMMANDS)}": 4,
            "trigger-apply": 1,
            f"drain {node}": 0.5,
            f"reboot {node} {random.choice((5, 25))}": 0.5,
        }
        steps += random.choices([*weights], [*weights.values()])
    return steps
