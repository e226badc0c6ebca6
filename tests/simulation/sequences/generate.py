"""Turns a seed into a list of steps. Steps are plain text, and any sublist is a valid sequence."""

from random import Random

EDITS = {  # each field's weight and values
    "release": (8, "next"),
    "env": (3, "next"),
    "dbenv": (2, "next"),
    "secret": (2, "next"),
    "config": (2, "next"),
    "web": (1, "web app"),
    "worker": (1, "worker jobs none"),
    "migrate": (1, "migrate setup none"),
    "db": (1, "db store"),
    "replicas": (2, "1 2 3"),
    "canary": (1, "no no yes"),
    "copies": (1, "0 1 2"),
    "port": (1, "none 80 81"),
    "route": (1, "www app"),
    "volume": (1, "data data2"),
    "uploads": (1, "none web shared path"),
    "network": (0.5, "default back"),
    "depends": (0.5, "yes yes no restart"),
}
FAULTS = {
    "web-crash": 2,
    "web-unhealthy": 1,
    "web-hang": 1,
    "web-slow": 1,
    "migrate-crash": 3,
    "migrate-slow": 1,
    "worker-crash": 1,
    "db-crash": 1,
    "db-slow": 1,
}
ACTIONS = {
    "deploy": 5,
    "break": 5,
    "undo": 1,
    "up": 2,
    "rollback": 4,
    "stop": 1,
    "stop-start": 3,
    "restart": 2,
    "down": 1,
    "scale": 2,
    "approve": 1,
    "crash": 2,
    "reboot": 2,
    "drain": 3,
    "move": 2,
    "backup": 1,
    "restore": 2,
    "switch": 0.5,
    "wait": 1,
}


def count_steps(steps: list[str]) -> int:
    """Count the steps that reach the cluster."""
    return sum(not step.startswith(("edit", "switch")) for step in steps)


def generate_steps(seed: int, length: int) -> list[str]:
    return _Generator(seed).generate(length)


class _Generator:
    def __init__(self, seed: int) -> None:
        self._stores_variables = seed % 10 in (7, 8)
        self._random = Random(seed)
        self._follows = seed % 10 >= 8  # these seeds also deploy from a followed repository

    def generate(self, length: int) -> list[str]:
        # Each seed favors some actions and omits others, so that rare pairs meet sooner.
        weights = {action: weight * self._choose(0, 1, 1, 3) for action, weight in ACTIONS.items()}
        weights["deploy"] = ACTIONS["deploy"]

        steps = [self._edit(field) for field in EDITS if self._choose(True, False)]
        steps.append("up")
        while count_steps(steps) < length - 2:
            steps += self._action(self._choose_weighted(weights))
            if self._stores_variables and self._choose(True, False):
                steps.append(f"variable {self._choose('set', 'apply', 'apply')} {len(steps)}")
        return [*steps, "heal", "down"]

    def _action(self, action: str) -> list[str]:
        scope = self._choose("all", self._role())
        node = self._choose(0, 1, 2)
        steps = {
            "deploy": ["edit fault none", *self._edits(), self._up()],
            "break": [*self._edits(), f"edit fault {self._choose_weighted(FAULTS)}", self._up()],
            "undo": ["edit undo all", self._up()],
            "up": [self._up()],
            "rollback": [self._maybe_interrupt("rollback")],
            "restore": [self._maybe_interrupt("restore")],
            "stop": [self._maybe_interrupt(f"stop {scope}")],
            "stop-start": [f"stop {scope}", self._maybe_interrupt(f"start {scope}")],
            "restart": [f"restart {scope}"],
            "down": [self._maybe_interrupt("down"), self._up()],
            "scale": [f"scale {self._choose(1, 2, 3)}"],
            "crash": [f"crash {self._role()}"],
            "reboot": [f"reboot {node} {self._choose(1, 1, 25, 80)}"],
            "drain": [f"drain {node}"],
            "move": [self._maybe_interrupt(f"move {node}")],
            "switch": ["switch", self._up()],
            "wait": [f"wait {self._choose(5, 35)}"],
        }
        return steps.get(action, [action])

    def _up(self) -> str:
        delay = self._choose(0.2, 1, 3, 5, 8, 12)
        variants = {
            "up": 5,
            "detach": 2,
            "recreate": 0.5,
            f"partial {self._role()} {self._choose('deps', 'deps', 'no-deps')}": 1,
            self._interrupt("up"): 2,
            f"twice {delay}": 1,
            f"leader-kill {delay}": 1,
        }
        if self._follows:
            variants |= {"push": 8, f"push-twice {delay}": 2, f"push-leader-kill {delay}": 2}
        return self._choose_weighted(variants)

    def _edits(self) -> list[str]:
        weights = {field: weight for field, (weight, _) in EDITS.items()}
        return [self._edit(self._choose_weighted(weights)) for _ in range(self._choose(1, 1, 2, 3))]

    def _edit(self, field: str) -> str:
        return f"edit {field} {self._choose(*EDITS[field][1].split())}"

    def _interrupt(self, step: str) -> str:
        return f"interrupt {self._choose('INT', 'KILL')} {self._choose(0.2, 1, 2, 4, 8)} {step}"

    def _maybe_interrupt(self, step: str) -> str:
        return self._choose(step, step, self._interrupt(step))

    def _role(self) -> str:
        return self._choose("web", "web", "worker", "db", "migrate")

    def _choose(self, *options):
        return self._random.choice(options)

    def _choose_weighted(self, weights: dict[str, float]) -> str:
        return self._random.choices([*weights], [*weights.values()])[0]
