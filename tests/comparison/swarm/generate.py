"""Turns a seed into Swarm steps. To add a step, give its template a weight."""

from random import Random

from tests.comparison.generate import SERVICES, VOLUMES
from tests.comparison.project import ANONYMOUS, DATA_PATHS

IMAGES = ("private:prod", "private:prod", "private:next", "public:prod", "public:prod", "public:next")
_DEPLOY = "stack deploy {resolve} {auth} {prune}"
_UPDATE = "service update {service}"
_RELEASE = "push {service} {image}"
ROUNDS = {
    _DEPLOY: 3,
    f"{_RELEASE}; {_DEPLOY}": 5,
    f"{_RELEASE}; {_UPDATE} --force": 3,
    f"{_RELEASE}; {_UPDATE} --image {{image}} {{force}} {{no_resolve}} {{auth}}": 6,
    f"{_RELEASE}; service scale {{service}} {{count}}": 2,
    f"{_RELEASE}; kill {{service}}": 2,
    f"edit image {{service}} {{new_image}}; push {{service}} {{new_image}}; {_DEPLOY}": 2,
    f"edit add {{any_service}} {{image}}; {_DEPLOY}": 2,
    f"edit drop {{any_service}}; {_DEPLOY}": 1,
    f"edit env {{service}} {{number}}; {_DEPLOY}": 2,
    f"edit replicas {{service}} {{count}}; {_DEPLOY}": 1,
    f"edit mount {{service}} {{path}} {{source}}; {_DEPLOY}; write": 3,
    f"edit unmount {{service}} {{path}}; {_DEPLOY}": 1,
    f"edit file {{file}} {{number}}; {_DEPLOY}": 2,
    f"edit revert; {_DEPLOY}": 1,
    f"{_UPDATE} --image {{new_image}} {{no_resolve}} {{auth}}; service rollback {{service}}": 1,
    f"{_UPDATE} --image {{new_image}} {{no_resolve}} {{auth}}; push {{service}} {{new_image}}": 1,
    f"{_UPDATE} --env-add VALUE={{number}} {{auth}}": 2,
    f"{_UPDATE} --mount-add target={{path}}; write": 1,
    f"{_UPDATE} --mount-rm {{path}}": 1,
    "service rollback {service}": 4,
    "service scale {service} {count}": 1,
    "service create api {no_resolve} {auth} {image}": 2,
    "service rm {any_service}": 1,
    f"stack rm; {_DEPLOY}": 1,
    f"untag {{service}} {{image}}; {_UPDATE} --force; {_RELEASE}": 1,
    f"load {{service}} {{image}}; {_UPDATE} --force": 1,
    "pull {service} {image}": 1,
    f"logout; {_DEPLOY}; login": 1,
    "write": 2,
}
_FIRST_ROUND = "login; edit mount db {path} {source}; stack deploy {resolve} --with-registry-auth; write"


def generate_swarm_steps(seed: int, length: int) -> list[str]:
    random = Random(seed)
    images = {"web": "private:prod", "db": "public:prod", "api": "private:prod"}  # what each probably runs
    steps: list[str] = []
    template = _FIRST_ROUND
    while len(steps) < length:
        values = _choose_values(random)
        text = template.format(**values, image=images[values["service"]], number=len(steps))
        steps += [" ".join(step.split()) for step in text.split(";")]
        if "{new_image}" in template:
            images[values["service"]] = values["new_image"]
        [template] = random.choices(list(ROUNDS), list(ROUNDS.values()))
    return steps[:length]


def _choose_values(random: Random) -> dict[str, str]:
    choices = {
        "service": ("web", "web", "web", "db", "db", "api"),
        "any_service": (*SERVICES, "api"),
        "new_image": IMAGES,
        "resolve": ("", "", "--resolve-image never", "--resolve-image never", "--resolve-image changed"),
        "no_resolve": ("", "", "--no-resolve-image"),
        "auth": ("", "--with-registry-auth"),
        "prune": ("", "--prune"),
        "force": ("", "--force"),
        "count": ("0", "1", "2", "2"),
        "path": DATA_PATHS,
        "source": (*VOLUMES, ANONYMOUS),
        "file": ("config", "secret"),
    }
    return {name: random.choice(values) for name, values in choices.items()}
