"""Reports options that are invalid or have no effect."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import click

from cli.escape import echo


def warn_ignored(flags: Mapping[str, object], reason: str) -> None:
    """Print "FLAG is ignored REASON" as a warning for each of `flags` that has a value."""
    for flag, value in flags.items():
        if value:
            echo(f"WARNING: {flag} is ignored {reason}", err=True)


@contextmanager
def as_usage_error() -> Iterator[None]:
    """Convert a ValueError raised in the block, typically by a value parser, into a UsageError."""
    try:
        yield
    except ValueError as error:
        raise click.UsageError(str(error)) from None
