"""Renders `--format` templates."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from cli.api.errors import CliError


def expand_escapes(text: str) -> str:
    return text.replace("\\t", "\t").replace("\\n", "\n")


def compile_template(text: str) -> Callable[[Any], str]:
    """Compile a template into a function that renders a value. Compiling and rendering both raise CliError."""
    from common.template import Template, TemplateError

    @contextmanager
    def reporting_errors() -> Iterator[None]:
        try:
            yield
        except TemplateError as error:
            raise CliError(error.message) from None

    with reporting_errors():
        template = Template(expand_escapes(text))
    return reporting_errors()(template.render)


class TemplateRow(Mapping[str, Any]):
    """Exposes an object's columns to a template, computing each on access. `.Label "key"` returns one label."""

    def __init__(self, columns: Mapping[str, tuple[str, Callable[[Any], str]]], item: Any) -> None:
        self._columns = columns
        self.item = item

    def __getitem__(self, name: str) -> Any:
        if name == "Label":
            labels = self.item.get("Labels") or self.item.get("Spec", {}).get("Labels") or {}
            return lambda key: labels.get(key, "")
        return self._columns[name][1](self.item)

    def __iter__(self) -> Iterator[str]:
        return iter(self._columns)

    def __len__(self) -> int:
        return len(self._columns)
