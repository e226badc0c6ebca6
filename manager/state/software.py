"""Recognizes data stores, queue workers and schedulers by the names in common/specs/known_software.py."""

from __future__ import annotations

import re

from common.compose.names import STACK_LABEL
from common.compose.service_names import compose_service_key
from common.model import ContainerSpec, Service, ServiceSpec
from common.specs.known_software import (
    DATA_STORE_IMAGES,
    DATA_STORE_PORTS,
    PROXY_WORDS,
    SCHEDULER_COMMANDS,
    SERVER_WORDS,
    WORKER_COMMANDS,
)
from common.web.service_routes import explicit_web_routes


def _join_commands(commands: set[str]) -> str:
    return "|".join(sorted(commands)).replace("... ", "(?:.* )?").replace(" ", r"\s")


_WORKER_COMMAND = re.compile(rf"(?:^|[\s/])(?:{_join_commands(WORKER_COMMANDS)})(?:\s|$)")
_SCHEDULER_COMMAND = re.compile(rf"(?<![\w.-])(?:{_join_commands(SCHEDULER_COMMANDS)})(?![\w-])", re.DOTALL)
_COMMAND_SEPARATOR = re.compile(r"&&|[;\n]")
_LAUNCHER = re.compile(r"\s*(?:(?:\S*/)?(?:ba)?sh\s+-\w*c\s+|exec\s+|\S*entrypoint\S*(?:\s+|$))*")
_OPTION = re.compile(r"(?<!\S)-[\w-]+")


def must_run_alone(spec: ServiceSpec) -> bool:
    """Return whether the service is certainly a data store, queue worker or scheduler. A name proves nothing: `jobs` may be a site."""
    return is_data_store(spec) or _runs_only_worker(spec)


def runs_scheduler(spec: ServiceSpec) -> bool:
    """Return whether any step of the command starts periodic jobs, which a second task would start again."""
    return bool(_SCHEDULER_COMMAND.search(_command(spec)))


def is_data_store(spec: ServiceSpec) -> bool:
    """Return whether the service is a recognized data store, whoever publishes its image."""
    publisher = _repository(spec).rpartition("/")[0].rpartition("/")[2]
    names = (_image_name(spec), f"{publisher}/{_image_name(spec)}")
    return not DATA_STORE_IMAGES.isdisjoint(names) or _publishes_only_data_ports(spec)


def is_data_server(service: Service) -> bool:
    """Return whether the service runs the server of a recognized data store."""
    return is_data_store(service.spec) and (has_server_command(service.spec) or bool(service.listening_ports))


def run_same_program(first: ServiceSpec, second: ServiceSpec) -> bool:
    """Return whether both services have the same command and image, in any version."""
    return _repository(first) == _repository(second) and _command(first) == _command(second)


def run_server_commands(first: ServiceSpec, second: ServiceSpec) -> bool:
    """Return whether two data stores both run a server."""
    return _command(first) == _command(second) or (has_server_command(first) and has_server_command(second))


def has_server_command(spec: ServiceSpec) -> bool:
    """Return whether a data store runs its server, instead of a tool from its image, such as pg_dump."""
    last_step = _COMMAND_SEPARATOR.split(_command(spec).strip().rstrip(";"))[-1]
    first_word = _LAUNCHER.sub("", last_step, count=1).partition(" ")[0]
    if first_word in ("", "server", "start") or first_word.startswith("-"):
        return True  # these are arguments of the image's entrypoint
    executable = first_word.rpartition("/")[2]
    return any(executable in (name, f"{name}d", f"{name}-server") for name in DATA_STORE_IMAGES)


def _publishes_only_data_ports(spec: ServiceSpec) -> bool:
    ports = {port.target_port for port in spec.endpoint_spec.ports} if spec.endpoint_spec else set()
    if not ports or not ports <= DATA_STORE_PORTS:
        return False
    return not any(explicit_web_routes(spec)) and _identifying_words(spec).isdisjoint(PROXY_WORDS)


def _runs_only_worker(spec: ServiceSpec) -> bool:
    steps = _COMMAND_SEPARATOR.split(_command(spec).strip())
    has_background_step = any(re.search("(?<!>)&", step) for step in steps)
    has_server = not _command_words(spec).isdisjoint(SERVER_WORDS)
    return not has_background_step and not has_server and bool(_WORKER_COMMAND.search(steps[-1]))


def _identifying_words(spec: ServiceSpec) -> set[str]:
    """Return the words in the names of the service, its image and its executable. Arguments may name other services."""
    container = spec.task_template.container_spec or ContainerSpec()
    image = _image_name(spec).removeprefix(f"{spec.labels.get(STACK_LABEL, '')}-")  # as in a built image
    executable = next(iter(container.command or container.args or ()), "").rpartition("/")[2]
    return set(_split_words(f"{compose_service_key(spec.name, spec.labels)} {image} {executable}"))


def _image_name(spec: ServiceSpec) -> str:
    return _repository(spec).rpartition("/")[2]


def _repository(spec: ServiceSpec) -> str:
    container = spec.task_template.container_spec or ContainerSpec()
    namespace, slash, tagged_name = container.image.partition("@")[0].rpartition("/")
    return namespace + slash + tagged_name.partition(":")[0]


def _command(spec: ServiceSpec) -> str:
    container = spec.task_template.container_spec or ContainerSpec()
    return " ".join([*(container.command or ()), *(container.args or ())])


def _command_words(spec: ServiceSpec) -> set[str]:
    return set(_split_words(_OPTION.sub("", _command(spec))))


def _split_words(text: str) -> list[str]:
    return re.findall("[a-z]+", text.lower())
