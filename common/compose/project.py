"""Translates a whole compose project into API specs and collects all of its errors."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Any, NamedTuple

from common.compose import objects
from common.compose.ciphertext import find_ciphertext
from common.compose.errors import ComposeError, translate_collecting_errors
from common.compose.names import SECTIONS, Sections, StackContext
from common.compose.service import translate_service_spec
from common.compose.spelling import with_current_key_names

Spec = dict[str, Any]
Specs = dict[str, Spec]  # keyed by the name in the file


class TranslatedProject(NamedTuple):
    """Holds the specs of a project. `notes` describes ignored settings. Objects with errors have no spec."""

    services: Specs
    networks: Specs
    secrets: Specs
    configs: Specs
    notes: list[str]
    errors: list[ComposeError]


def translate_project(stack: str, project: Sections) -> TranslatedProject:
    project = with_current_key_names(project)
    names = StackContext(stack, {section: project.get(section, {}) for section in SECTIONS})
    if encrypted := [*_ciphertext_errors(names)]:
        return TranslatedProject({}, {}, {}, {}, [], encrypted)

    translator = _Translator(names)
    return TranslatedProject(
        translator.translate_section("services", lambda: names.compose["services"], translate_service_spec),
        translator.translate_section(
            "networks", lambda: objects.stack_owned_networks(names), objects.translate_network
        ),
        translator.translate_section(
            "secrets",
            lambda: objects.stack_owned_secrets_or_configs("secrets", names),
            partial(objects.translate_secret_or_config, "secrets"),
        ),
        translator.translate_section(
            "configs",
            lambda: objects.stack_owned_secrets_or_configs("configs", names),
            partial(objects.translate_secret_or_config, "configs"),
        ),
        names.notes,
        [*translator.errors.values()],
    )


def _ciphertext_errors(names: StackContext) -> Iterator[ComposeError]:
    """Yield the first encrypted value of each entry. The others usually come from the same file."""
    for section, entries in names.compose.items():
        for name, entry in entries.items():
            yield from islice(find_ciphertext(entry, f"{section}.{name}"), 1)


class _Translator:
    def __init__(self, names: StackContext) -> None:
        self._names = names
        self.errors: dict[str, ComposeError] = {}  # by message, since several services can fail on the same network

    def translate_section(
        self,
        section: str,
        list_names: Callable[[], Iterable[str]],
        translate: Callable[[str, Spec, StackContext], Spec],
    ) -> Specs:
        try:
            specs = {name: self._translate_entry(section, name, translate) for name in list_names()}
        except ComposeError as error:
            self._record_error(error)
            return {}
        return {name: spec for name, spec in specs.items() if spec is not None}

    def _translate_entry(
        self, section: str, name: str, translate: Callable[[str, Spec, StackContext], Spec]
    ) -> Spec | None:
        entry = self._names.compose[section].get(name, {})
        spec, errors = translate_collecting_errors(
            entry, f"{section}.{name}", lambda entry: translate(name, entry, self._names)
        )
        for error in errors:
            self._record_error(error)
        return spec

    def _record_error(self, error: ComposeError) -> None:
        self.errors.setdefault(error.message, error)
