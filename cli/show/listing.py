"""Prints lists as tables, templates, JSON or IDs from a single column definition.

Each list command defines `Columns`, which maps a field name to (header, function of the API object). `--format` selects fields by
name, and the table shows the default ones.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeVar

from cli.escape import escape_control_chars
from cli.show import table
from cli.show.templates import TemplateRow, compile_template, expand_escapes

Item = Any
T = TypeVar("T")
ColumnsOf = Mapping[str, tuple[str, Callable[[T], str]]]
Columns = ColumnsOf[Any]


def print_list(
    items: Sequence[T],
    columns: ColumnsOf[T],
    default: Sequence[str],
    *,
    form: str = "",
    quiet: str = "",
    trunc: bool = True,
    minor: Sequence[str] = (),
    raw: Callable[[T], Mapping[str, object]] | None = None,
) -> None:
    """Print `items` in the format `form`: "", "table …", "json" or a template.

    If `quiet` names a field, print only that field instead of the default table. That table omits the `minor` fields, in order,
    until it fits the terminal. `raw` returns the timestamps and numbers behind an item's display text, which JSON includes as "Raw".
    """
    if quiet and form in ("", "table"):
        for item in items:
            print(columns[quiet][1](item))
    elif form in ("", "table"):
        rows = [[escape_control_chars(columns[name][1](item)) for name in default] for item in items]
        table.print_table(
            [[columns[name][0] for name in default], *rows],
            trunc=trunc,
            drop_first=[columns[name][0] for name in minor],
        )
    elif form == "json":
        for item in items:
            fields: dict[str, object] = {name: read(item) for name, (_, read) in columns.items()}
            if raw:
                fields["Raw"] = raw(item)
            print(json.dumps(fields, ensure_ascii=False))
    else:
        _print_template(items, columns, form, trunc)


def raw_fields(**keys: str) -> Callable[[Mapping[str, object]], dict[str, object]]:
    """Return a `raw` function for `print_list` that copies each field from a key of the API object. A missing value is None."""

    def read(item: Mapping[str, object]) -> dict[str, object]:
        return {field: None if item.get(key) == "" else item.get(key) for field, key in keys.items()}

    return read


def _label_title(key: str) -> str:
    return key.rpartition(".")[2].replace("-", " ").replace("_", " ")


def format_labels(labels: Mapping[str, str] | None) -> str:
    """Format labels as "a=1,b=2"."""
    return ",".join(f"{key}={value}" for key, value in sorted((labels or {}).items()))


def _print_template(items: Sequence[Item], columns: Columns, form: str, trunc: bool) -> None:
    rows = [TemplateRow(columns, item) for item in items]
    if not form.startswith("table "):
        render = compile_template(form)
        for row in rows:
            print(render(row))
        return
    render = compile_template(expand_escapes(form).removeprefix("table ").strip())
    titles = {name: title for name, (title, _) in columns.items()}
    header = render({**titles, "Label": _label_title})
    lines = [header.split("\t"), *(render(row).split("\t") for row in rows)]
    longest = max(len(line) for line in lines)
    table.print_table([[*line, *[""] * (longest - len(line))] for line in lines], trunc=trunc)
