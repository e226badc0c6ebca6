"""Reports errors and warnings in compose files, with file name and line number."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from cli.api.errors import CliError
from cli.escape import echo
from common.compose.errors import ComposeError
from common.composefile.document import YamlSyntaxError
from common.composefile.interpolate import unset_variable_warning
from common.composefile.load import MergedComposeFiles
from common.errors import InvalidArgument

EXIT_INVALID_COMPOSE = 15  # same code as Docker Compose


@contextmanager
def reporting_compose_errors(exit_code: int = 1, file: MergedComposeFiles | None = None) -> Iterator[None]:
    """Convert InvalidArgument raised in the block into a CliError that points to the location in the file."""
    try:
        yield
    except InvalidArgument as error:
        raise CliError(_format_error(error, file), exit_code) from None


def print_compose_warnings(compose: MergedComposeFiles) -> MergedComposeFiles:
    """Print the file's warnings to stderr and return `compose` unchanged."""
    for warning in compose.warnings:
        echo(warning, err=True)
    return compose


def warn_unset_variable(name: str, location: str) -> None:
    echo(unset_variable_warning(name, location), err=True)


def warn_scale_ignored(service: str) -> None:
    echo(
        f"service {service} is autoscaled, so --scale applies only when it is created: change min and max in deploy.autoscale",
        err=True,
    )


def raise_compose_errors(
    errors: Sequence[ComposeError], file: MergedComposeFiles, exit_code: int = 1, code: str = ""
) -> None:
    if errors:
        raise CliError("\n".join(file.format_error(error) for error in errors), exit_code, code=code)


def _format_error(error: InvalidArgument, file: MergedComposeFiles | None) -> str:
    if file and isinstance(error, ComposeError):
        return file.format_error(error)
    return f"{error.message}\n{error.excerpt}" if isinstance(error, YamlSyntaxError) else error.message
