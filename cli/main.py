"""Provides the entry point: parses global options, and turns failures into messages and exit codes instead of tracebacks."""

from __future__ import annotations

import os
import sys
from types import TracebackType

import click

from cli import catalog
from cli.api.client import DaemonClient
from cli.api.errors import EXIT_DAEMON, EXIT_INTERRUPTED, CliError
from cli.command_line import record_command_arguments
from cli.endpoint import ConnectionOptions
from cli.escape import escape_controls_keep_newlines
from cli.flags.command import RootCommandGroup
from cli.session import CliSession
from common.masking import mask_credentials
from common.version import ENGINE_VERSION, VERSION

_CLIENT_KEY = __name__


def _print_version(ctx: click.Context, _: click.Parameter, is_requested: bool) -> None:
    if not is_requested or ctx.resilient_parsing:
        return
    if ctx.params.get("as_docker"):
        print(f"Docker version {ENGINE_VERSION}, build shoal")  # scripts would mistake a second number for the version
    else:
        print(f"Shoal version {VERSION}")
    ctx.exit()


@click.group(
    cls=RootCommandGroup,
    table=catalog.ROOT,
    context_settings={"max_content_width": 120},
)
@click.option("--config", metavar="DIRECTORY", help="Location of client config files (default ~/.shoal)")
@click.option("-c", "--context", default="", help="Context to use (see `shoal context ls`)")
@click.option("-D", "--debug", is_flag=True, help="Show the traceback of an internal error")
@click.option(
    "-H",
    "--host",
    default="",
    help="Daemon to connect to: unix:///path, https://domain, tcp://address:port or ssh://user@host",
)
@click.option("--tls", is_flag=True, help="Use TLS; implied by --tlsverify")
@click.option("--tlscacert", default="", metavar="FILE", help="Trust certificates signed by this CA only")
@click.option("--tlscert", default="", metavar="FILE", help="Path to the TLS client certificate")
@click.option("--tlskey", default="", metavar="FILE", help="Path to the TLS client key")
@click.option("--tlsverify", is_flag=True, help="Use TLS and verify the daemon")
@click.option("--as-docker", is_flag=True, is_eager=True, hidden=True)  # passed first by the `docker` that setup writes
@click.option(
    "-v", "--version", is_flag=True, is_eager=True, expose_value=False, callback=_print_version, help="Show the version"
)
def shoal(
    as_docker: bool,
    config: str | None,
    context: str,
    debug: bool,
    host: str,
    tls: bool,
    tlscacert: str,
    tlscert: str,
    tlskey: str,
    tlsverify: bool,
) -> None:
    """Run containers on one machine or across a cluster."""
    if config and as_docker:
        os.environ["DOCKER_CONFIG"] = config
    elif config:
        os.environ["SHOAL_CONFIG"] = config
    connection_options = ConnectionOptions(
        host, context, tls, tlsverify, tlscacert, tlscert, tlskey, is_docker_command=as_docker
    )
    root = click.get_current_context().find_root()
    root.obj = CliSession(connection_options, debug, root.meta.get(_CLIENT_KEY))


def main() -> int:
    """Run this process's command line and return the exit code."""
    if "_SHOAL_COMPLETE" in os.environ:
        from cli.commands.completion import run_shell_completion

        return run_shell_completion(shoal)
    if sys.platform == "win32":
        from cli.terminal.windows_console import enable_terminal_output

        enable_terminal_output()
    args = sys.argv[1:]
    if not {"-D", "--debug"} & set(args):
        sys.excepthook = _report_internal_error
    return run_command_line(args)


def run_command_line(args: list[str], client: DaemonClient | None = None) -> int:
    """Run one command line, print any error, and return the exit code. `client` replaces the one that the options select."""
    try:
        code = _dispatch(args, client)
        sys.stdout.flush()
    except click.UsageError as error:
        return _report_usage_error(error, args)
    except CliError as error:
        return _report_error(error.message, error.exit_code)
    except KeyboardInterrupt:
        return EXIT_INTERRUPTED
    except BrokenPipeError:
        return _handle_broken_pipe()
    return code


def _dispatch(args: list[str], client: DaemonClient | None) -> int:
    if args == ["--as-docker"]:
        args = []  # a bare `docker` prints the help
    try:
        with shoal.make_context("shoal", args) as ctx:
            ctx.meta[_CLIENT_KEY] = client
            record_command_arguments(ctx, args)
            shoal.invoke(ctx)
    except click.exceptions.Exit as early_exit:
        return early_exit.exit_code
    except click.exceptions.NoArgsIsHelpError as no_command:
        print(no_command.message)
    return 0


def _report_usage_error(error: click.UsageError, args: list[str]) -> int:
    """Print the error and return Docker's exit code for it, which is 125 for a bad option."""
    from cli.suggest import describe_usage_error

    message = describe_usage_error(error, args)
    path = error.ctx.command_path if error.ctx else "shoal"

    has_bad_value = isinstance(error, click.BadParameter) and isinstance(error.param, click.Option)
    is_bad_option = has_bad_value or isinstance(error, (click.NoSuchOption, click.BadOptionUsage))
    return _report_error(f"{message}\nRun '{path} --help' for more information", EXIT_DAEMON if is_bad_option else 1)


def _report_error(message: str, code: int) -> int:
    message = message.replace("may require 'docker login'", "may require 'shoal login'")  # the API uses Docker's words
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
