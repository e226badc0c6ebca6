"""Describes a Compose command, and the services that its files and profiles select."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import Self

from tests.comparison.deploys import Deploy, identify_file
from tests.comparison.project import MAIN_FILE, OVERRIDE_FILE, Project

_VERBS_WITHOUT_FILES = ("down", "stop", "kill", "start", "restart", "rm", "logs", "volumes")


@dataclass
class Command:
    """Services are named PROJECT_SERVICE. For other kinds of steps, all fields are empty."""

    project: str = ""
    verb: str = ""
    flags: set[str] = field(default_factory=set)
    named: set[str] = field(default_factory=set)
    defined: set[str] = field(default_factory=set)
    selected: set[str] = field(default_factory=set)  # the named services, or else those of the active profiles
    dependencies: set[str] = field(default_factory=set)  # of the selected services
    volumes: set[str] = field(default_factory=set)  # the named volumes that the files give the selected services
    active: set[str] = field(default_factory=set)  # the services of the active profiles
    deploys: dict[str, Deploy] = field(default_factory=dict)  # what the command would deploy each service from
    declarations: dict[str, set[str]] = field(default_factory=dict)  # of each file that it reads, see `identify_file`
    ignores_files: bool = False  # -p without -f selects everything that is deployed

    @property
    def files(self) -> set[str]:
        return set(self.declarations)

    @property
    def is_start_without_files(self) -> bool:
        return self.verb in ("start", "restart") and self.ignores_files and not self.named

    def is_in_project(self, service: str) -> bool:
        return split_service_name(service)[0] == self.project

    def is_undeclared(self, service: str) -> bool:
        return self.is_in_project(service) and service not in self.defined

    def describe_kind(self) -> str:
        words = [self.verb, *sorted({flag.partition("=")[0] for flag in self.flags})]
        if self.named:
            words.append("SERVICE")
        return " ".join(words)

    def select_deployed(self, services: set[str]) -> Self:
        """Return the command as it applies to a target with these services."""
        if not self.ignores_files:
            return self
        deployed = set(filter(self.is_in_project, services))
        return replace(self, defined=deployed, selected=self.named or deployed)


def split_service_name(service: str) -> tuple[str, str]:
    """Return the project and the key. Only a project's name can contain an underscore."""
    project, _, key = service.rpartition("_")
    return project, key


def parse_command(project: Project, arguments: Sequence[str]) -> Command:
    """The arguments name files by their current names."""
    options = defaultdict(list)
    while arguments[0].startswith("-"):
        options[arguments[0]].append(arguments[1])
        arguments = arguments[2:]
    [name] = options["-p"] or [project.name]

    contents = project.list_compose_files()
    files = options["-f"] or [project.file_names[MAIN_FILE]]
    definitions = [definition for file in files for definition in contents[file].items()]
    services = dict(definitions)
    active = {key for key, service in services.items() if service.profile in ("", *options["--profile"])}

    verb, *words = arguments
    flags = {word for word in words if word.startswith("-")}
    named = set(words) - flags - {"report"}
    selected = named or active
    dependencies = {service.dependency for key, service in definitions if key in selected} - {""}

    def qualify(keys: Iterable[str]) -> set[str]:
        return {f"{name}_{key}" for key in keys}

    command = Command(name, verb, flags, qualify(named), qualify(services), qualify(selected), qualify(dependencies))
    command.active = qualify(active)
    command.ignores_files = bool(options["-p"]) and not options["-f"] and verb in _VERBS_WITHOUT_FILES
    command.declarations = {identify_file(file): qualify(contents[file]) for file in files}
    if not options["-f"]:  # also if the override file is missing
        command.declarations[OVERRIDE_FILE] = qualify(project.list_overridden())

    rendered = project.render_without_includes()
    documents = tuple(rendered[file] for file in options["-f"] or (*files, OVERRIDE_FILE) if file in rendered)
    sources = frozenset(map(identify_file, files))
    for key, service in definitions:
        has_password = any(each.has_password for other, each in definitions if other == key)
        command.deploys[f"{name}_{key}"] = Deploy(sources, documents, rendered.get(".env", ""), has_password)
        if key in selected:
            command.volumes |= {project.resolve_volume(source, name) for source in service.list_named_volumes()}
    return command
