"""Turns a seed into rounds of steps. Even seeds include those that only a development node follows.

An edit of the source is always followed by a build, because `shoal up` would build it and Compose would not.
"""

from random import Random

from tests.comparison.runner import split_steps

_TEST_RUN = "compose --profile test up --build {display}"
ROUNDS = {
    "edit env {service} {number}": 1,
    "edit source {number}; compose up -d --build --quiet-build": 2,
    "edit source {number}; compose build; compose push {push_options}": 3,
    "edit source {number}; compose build --push": 3,
    "compose --progress plain build --no-cache app": 2,
    f"edit job {{code}}; {_TEST_RUN} --abort-on-container-exit {{attach}}": 4,
    f"edit job 3; {_TEST_RUN} --abort-on-container-failure {{attach}}": 3,
    "compose up -d --build; compose stop db web; events {service}; compose start --wait --wait-timeout=60 db web; events": 3,
    "query config {listing}": 3,
    "compose config --format=json {rendering}": 2,
    "query volumes --quiet": 1,
}
DEVELOPMENT_ROUNDS = {
    "compose build --build-arg=VERSION={number}; compose up -d; edit env app {number}; compose up -d": 4,
    "compose build --build-arg=VERSION={number} --push; compose run --rm app report": 2,
    "compose down; compose up -d": 1,
    "compose push": 1,
    "edit migration {code}; compose up -d worker; compose rm -f -s worker migrate": 3,
    "edit job {code}; compose up {display} {abort} job": 5,
    "compose up --attach-dependencies --abort-on-container-exit job": 2,
    "compose up -d; interrupt {service}": 3,
    "compose up -d; edit network-label {number}; compose rm -f job; compose up -d": 1,
}
CHOICES = {
    "service": ("db", "web"),
    "code": ("0", "3"),
    "abort": ("", "--abort-on-container-exit", "--abort-on-container-failure"),
    "attach": ("", "--attach=job", "--attach=job --attach=db", "--no-attach=web"),
    "display": ("--menu=false", "--no-color", "--no-log-prefix", "--timestamps"),
    "push_options": ("", "app", "web", "--include-deps app", "--ignore-push-failures"),
    "rendering": ("--no-interpolate", "--no-consistency", "--no-normalize", "--no-path-resolution"),
    "listing": ("--networks", "--profiles", "--models", "--variables"),
}
_FIRST_ROUND = "edit source 0; edit job 0; edit mount db /data data; compose up -d; write"


def generate_script_steps(seed: int, length: int) -> list[str]:
    random = Random(seed)
    rounds = ROUNDS | DEVELOPMENT_ROUNDS if seed % 2 == 0 else ROUNDS
    steps = split_steps(_FIRST_ROUND)
    steps.insert(0, "servers" if seed % 2 else "development")

    while len(steps) < length:
        [template] = random.choices(list(rounds), list(rounds.values()))
        values = {name: random.choice(choices) for name, choices in CHOICES.items()}
        words = template.format(number=len(steps), **values).split()
        steps += split_steps(" ".join(words))
    return steps[:length]
