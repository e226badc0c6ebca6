"""Chooses the steps of preview_steps.py that go between production's."""

from random import Random

from tests.simulation.sequences.preview_project import CONFLICTS, HARMLESS_VARIANTS, NUMBERS
from tests.simulation.sequences.preview_steps import UPDATES

GROUP_SETTINGS = {
    "max": "1 2 3",
    "expire": "200 400 3600",
    "memory": "128 512",
    "cpus": "1 2",
    "tasks": "4 5 10",
    "avoids": "none node1 node1",
    "lists": "yes no",
}


class PreviewGenerator:
    def __init__(self, seed: int) -> None:
        self._random = Random(f"previews {seed}")
        self._deployed: set[str] = set()  # an estimate, so that most steps find a preview

    def generate(self) -> list[str]:
        return [self._step() for _ in range(self._random.randint(1, 3))]

    def _step(self) -> str:
        choose = self._random.choice
        number = choose([*NUMBERS, *sorted(self._deployed) * 4])
        target = f"{number} {choose(('admin', 'token'))}"
        field = choose([*GROUP_SETTINGS])
        variant = choose(choose((HARMLESS_VARIANTS, CONFLICTS)))
        deploy = f"preview-up {target} {choose(HARMLESS_VARIANTS)}"

        weights = {
            deploy: 2 if number in self._deployed else 12,
            f"preview-group {field} {choose(GROUP_SETTINGS[field].split())}": 3,
            f"preview-up {target} {choose(CONFLICTS)}": 3,
            f"preview-up {target} failed-build": 0.7,
            f"preview-build {target} {choose(('build', 'tag'))}": 0.5,
            f"preview-close-during-build {target}": 0.5,
            f"preview-stack-deploy {target} {choose(CONFLICTS)}": 0.7,
            f"preview-run {target} {variant}": 1,
            f"preview-down {target} {choose((variant, 'volume'))}": 1,
            f"preview-variable {target}": 1,
            f"preview-forget-name {choose(('up', 'down', 'stop'))}": 0.3,
        }
        if number in self._deployed:
            weights |= {
                f"preview-update {target} {choose([*UPDATES])}": 4,
                f"preview-rollback {target}": 1.5,
                f"preview-service-rollback {target}": 0.7,
                self._disturb(f"preview-rm {target}"): 1.5,
                self._disturb(f"preview-reopen {target}"): 2.5,
                f"partition {choose('012')} {choose((5, 25))} preview-expire": 0.4,
            }
        (step,) = self._random.choices([*weights], [*weights.values()])

        if "preview-expire" in step:
            self._deployed.clear()
        elif "preview-rm" in step:
            self._deployed.remove(number)
        elif step == deploy:
            self._deployed.add(number)
            return choose((step, step, self._disturb(step)))
        return step

    def _disturb(self, step: str) -> str:
        choose = self._random.choice
        interrupted = f"preview-interrupt {choose(('LEADER', 'LEADER', 'KILL'))} {choose((0, 0.5, 2, 5))} {step}"
        return choose((step, interrupted, f"partition {choose('012')} {choose((5, 25))} {step}"))
