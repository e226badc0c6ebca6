"""Prints individual objects as `inspect` does, and runs an action for each of several names."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from cli.api.errors import ApiError, CliError, ConnectError
from cli.escape import escape_controls_keep_newlines, print_escaped
from cli.show.templates import compile_template


def print_objects(
    names: Iterable[str],
    fetch: Callable[[str], Any],
    form: str = "",
    summary: Callable[[Any], Iterable[str]] | None = None,
) -> None:
    """Fetch and print each object, using `summary` if given. Failures are reported on stderr at the end, with exit code 1."""
    if summary is not None:
        for_each_name(names, lambda name: print_escaped(summary(fetch(name))), None)
        return
    errors: list[str] = []
    objects = _fetch_each(names, fetch, errors)
    if form:
        for value in list(objects):
            print_object(value, form)
    else:
        print(_format_json_list(objects))
    _raise_errors(errors)


def _fetch_each(names: Iterable[str], fetch: Callable[[str], Any], errors: list[str]) -> Iterator[Any]:
    for name in names:
        try:
            yield fetch(name)
        except ApiError as error:
            errors.append(error.message)


def _format_json_list(objects: Iterable[Any]) -> str:
    """Format each object as it arrives, which overlaps with the daemon's work on prefetched ones."""
    items = ",\n".join(json.dumps(value, indent=4, ensure_ascii=False) for value in objects)
    return "[\n    " + items.replace("\n", "\n    ") + "\n]" if items else "[]"


def print_object(value: Any, form: str) -> None:
    """Print an object using a template, or as single-line JSON if `form` is "json"."""
    print(render_object(value, form))


def render_object(value: Any, form: str) -> str:
    if form == "json":
        return json.dumps(value, ensure_ascii=False)
    return compile_template(form)(value)


def for_each_name(
    names: Iterable[str], action: Callable[[str], Any], describe: Callable[[str], str] | None = str
) -> None:
    """Run `action` for each name and print `describe(name)` on success. Failures are reported at the end, with exit code 1."""
    errors = []
    for name in names:
        try:
            action(name)
        except ConnectError:
            raise
        except CliError as error:
            errors.append(error.message)
            continue
        if describe is not None:
            print(describe(name))
    _raise_errors(errors)


def remove_each(names: Iterable[str], remove: Callable[[str], Any], force: bool) -> None:
    """Remove each object and print its name. With `force`, a missing object causes only a message on stderr."""

    def remove_one(name: str) -> None:
        try:
            remove(name)
        except ApiError as error:
            if not force or error.status != 404:
                raise
            print(escape_controls_keep_newlines(error.message), file=sys.stderr)
        else:
            print(name)

    for_each_name(names, remove_one, None)


def _raise_errors(errors: list[str]) -> None:
    if errors:
        sys.stdout.flush()
        raise CliError("\n".join(errors))
