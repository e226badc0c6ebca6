"""Chooses the steps of role_steps.py."""

from random import Random

from tests.simulation.sequences.role_steps import ADMIN_LOSSES, DENIED, READS, ROLE_STACKS, SETTINGS, USER_UPDATES


def generate_role_steps(seed: int, length: int) -> list[str]:
    random = Random(f"roles {seed}")
    steps = keep_admins_route(random.choice(("bank-path", "bank-label"))) if seed % 3 == 2 else []
    while len(steps) < length:
        setting = random.choice([*SETTINGS])
        weights = {
            f"role-up user {setting}": 4,
            f"role-up admin {setting}": 2,
            f"role-update {random.choice([*USER_UPDATES])}": 1.5,
            f"role-rollback {random.choice(('stack', 'service'))}": 2,
            f"role-follow {random.choice(('deploy', 'admin', 'older'))}": 1.5,
            f"role-commit {setting}": 6,
            _choose_admin_change(random): 2,
            choose_attempt(random, ROLE_STACKS): 6,
        }
        steps += random.choices([*weights], [*weights.values()])
    return steps


def keep_admins_route(setting: str) -> list[str]:
    """Return steps that chance would almost never choose: a commit adds a route as an admin, and a confined one keeps it."""
    return ["role-follow older", *[f"role-commit {setting}"] * 3]


def _choose_admin_change(random: Random) -> str:
    change = random.choice(("add", "add", *ADMIN_LOSSES))
    return f"role-admin {change} {random.choice(('first', 'second'))} {random.choice(('no', 'no', 'yes'))}"


def choose_attempt(random: Random, stacks: tuple[str, ...]) -> str:
    """Return a step of the viewer or of the metrics user."""
    role = random.choice(("view", "view", "metrics"))
    command = random.choice([*random.choice((READS, DENIED))])
    return f"role-try {role} {command} {random.choice(stacks)}"
