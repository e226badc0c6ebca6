"""Provides the entry point: parses global options, and turns failures into messages and exit codes instead of tracebacks."""

from __future__ import annotations

import os
import sys

from cli import catalog
from cli.api.errors import EXIT_INTERRUPTED, CliError
from cli.endpoint import ConnectionOptions
from cli.escape import escape_controls_keep_newlines
from cli.flags import fast_parser
from cli.flags.grammar import CliCommand, CommandContext, UsageError, command, current_invocation, option
from cli.session import CliSession
from common.version import VERSION

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import TracebackType
    from typing import Any


@command(interspersed=False)
@option("--config", metavar="DIRECTORY", help="Location of client config files (default ~/.shoal)")
@option("-c", "--context", default="", help="Context to use (see `shoal context ls`)")
@option("-D", "--debug", is_flag=True, help="Show the traceback of an internal error")
@option("-H", "--host", default="", help="Daemon to connect to: unix:///path, tcp://address:port or ssh://user@host")
@option("--tls", is_flag=True, help="Use TLS; implied by --tlsverify")
@option("--tlscacert", default="", metavar="FILE", help="Trust certificates signed by this CA only")
@option("--tlscert", default="", metavar="FILE", help="Path to the TLS client certificate")
@option("--tlskey", default="", metavar="FILE", help="Path to the TLS client key")
@option("--tlsverify", is_flag=True, help="Use TLS and verify the daemon")
@option("-v", "--version", is_flag=True, help="Show the version")
def options(
    config: str | None,
    context: str,
    debug: bool,
    host: str,
    tls: bool,
    tlscacert: str,
    tlscert: str,
    tlskey: str,
    tlsverify: bool,
    version: bool,
) -> CliSession:
    """Run containers on one machine or across a cluster."""
    if config:
        os.environ["SHOAL_CONFIG"] = config
    return CliSession(ConnectionOptions(host, context, tls, tlsverify, tlscacert, tlscert, tlskey), debug)


def main() -> int:
    """Run this process's command line and return the exit code."""
    if "_SHOAL_COMPLETE" in os.environ:
        from cli.commands.completion import run_shell_completion

        return run_shell_completion(options)
    if sys.platform == "win32":
        from cli.terminal.windows_console import enable_terminal_output

        enable_terminal_output()
    args = sys.argv[1:]
    if not {"-D", "--debug"} & set(args):
        sys.excepthook = _report_internal_error
    return run_command_line(args)


def run_command_line(args: list[str]) -> int:
    """Run one command line, print any error, and return the exit code."""
    try:
        code = _dispatch(args)
        sys.stdout.flush()
    except UsageError as error:
        return _report_error(f"{error.message}\nRun '{current_invocation().path} --help' for more information", 1)
    except CliError as error:
        return _report_error(error.message, error.exit_code)
    except KeyboardInterrupt:
        return EXIT_INTERRUPTED
    except BrokenPipeError:
        return _handle_broken_pipe()
    return code


def _dispatch(args: list[str]) -> int:
    try:
        context = _parse_args(args)
    except fast_parser.FallbackToClick:
        from cli import click_parser

        return click_parser.run_with_click(click_parser.create_root_group(options), args)
    if context is None:
        print(f"Shoal version {VERSION}")
    else:
        context.command.run(context)
    return 0


def _parse_args(args: list[str]) -> CommandContext | None:
    """Parse the command line with the fast parser. Return None for --version. Raises FallbackToClick."""
    params, rest = _parse_leading_options(options, args)
    if params["version"]:
        return None
    table, path, session = catalog.ROOT, "shoal", options.function(**params)
    while rest:
        name = rest.pop(0)
        entry = table.get(name)
        if entry is None:
            break
        path = f"{path} {name}"
        if isinstance(entry.target, str):
            return fast_parser.parse_command(catalog.load_command(entry), rest, session, path)
        if entry.options:
            group = catalog.load_command(entry)
            params, rest = _parse_leading_options(group, rest)
            session = group.function(session, **params)
        table = entry.target
    raise fast_parser.FallbackToClick


def _parse_leading_options(declared: CliCommand, args: list[str]) -> tuple[dict[str, Any], list[str]]:
    """Return the values of the options that precede a command name, and the remaining arguments. Raises FallbackToClick."""
    values, rest = fast_parser.split_options_and_arguments(declared, args)
    context = CommandContext(declared, {}, None, "shoal")
    fast_parser.fill_params(declared, values, context)
    return context.params, rest


def _report_error(message: str, code: int) -> int:
    message = message.replace("may require 'docker login'", "may require 'shoal login'")  # the API uses Docker's words
    if "@" in message:
        from common.masking import mask_credentials  # imported lazily to keep startup fast

        message = mask_credentials(message)
    if message:
        sys.stdout.flush()
        print(escape_controls_keep_newlines(message), file=sys.stderr)
    return code


def _handle_broken_pipe() -> int:
    """Exit silently when the reader closes stdout. Redirecting to /dev/null keeps Python's final flush from failing."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    return 1


def _report_internal_error(kind: type[BaseException], error: BaseException, _: TracebackType | None) -> None:
    sys.stderr.write(f"shoal: internal error: {kind.__name__}: {error}. Run again with --debug for a traceback\n")
