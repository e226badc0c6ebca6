"""What is wrong with a compose file, as the command line says it: with file and line."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from cli.api.errors import CliError
from cli.flags.grammar import echo
from common.compose.faults import ComposeError
from common.composefile.document import YamlSyntaxError
from common.composefile.interpolate import unset_warning
from common.composefile.load import Compose
from common.errors import InvalidArgument

EXIT_INVALID_COMPOSE = 15  # the exit code, as docker compose has it


@contextmanager
def reporting_compose_errors(exit_code: int = 1, file: Compose | None = None) -> Iterator[None]:
    """Within the block what is wrong with a file ends the command with its sentence."""
    try:
        yield
    except InvalidArgument as error:
        raise CliError(_format_error(error, file), exit_code) from None


def print_compose_warnings(compose: Compose) -> Compose:
    """The same, once its notes are said."""
    for note in compose.warnings:
        echo(note, err=True)
    return compose


def warn_unset_variable(name: str, place: str) -> None:
    echo(unset_warning(name, place), err=True)


def raise_compose_errors(faults: Sequence[ComposeError], file: Compose, exit_code: int = 1) -> None:
    """End the command with all that is wrong, where anything is."""
    if faults:
        raise CliError("\n".join(file.format_error(fault) for fault in faults), exit_code)


def _format_error(error: InvalidArgument, file: Compose | None) -> str:
    if file and isinstance(error, ComposeError):
        return file.format_error(error)
    return f"{error.message}\n{error.excerpt}" if isinstance(error, YamlSyntaxError) else error.message
