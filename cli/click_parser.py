"""Converts the command declarations to click commands, for help, completion and usage errors."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping
from typing import Any

import click

from cli import catalog, suggest
from cli.api.errors import EXIT_DAEMON
from cli.catalog import CommandEntry, load_command
from cli.flags.bool_flags import extract_bool_flags
from cli.flags.grammar import BadParameter, ChoiceType, CliCommand, CliParameter, CommandContext, FloatRange
from common.masking import mask_credentials

_HELP_WIDTH = 120


class LazyCommandGroup(click.Group):
    """Loads the commands of a catalog table on demand. `session` creates the CliSession from the global options."""

    session: Callable[..., Any]

    def __init__(self, *, table: Mapping[str, CommandEntry], **attrs: Any) -> None:
        super().__init__(**attrs, context_settings={"max_content_width": _HELP_WIDTH})
        self._table = table

    def list_commands(self, ctx: click.Context) -> list[str]:
        return [name for name, entry in self._table.items() if entry.section]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        entry = self._table.get(cmd_name)
        if entry is None:
            return None
        if isinstance(entry.target, dict):
            group = LazyCommandGroup(name=cmd_name, table=entry.target, help=entry.summary)
            if entry.options:
                _add_group_options(group, load_command(entry))
            return group
        return ClickCommand(cmd_name, load_command(entry))

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name = args[0]
        if not name.startswith("-") and name not in self._table:
            raise click.UsageError(suggest.unknown_command_message(ctx.command_path, self._table, args), ctx)
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        sections: dict[str, list[tuple[str, str]]] = {}
        for name in self.list_commands(ctx):
            entry = self._table[name]
            sections.setdefault(entry.section, []).append((name, entry.summary))
        for title, rows in sections.items():
            with formatter.section(title):
                formatter.write_dl(rows)


class ClickCommand(click.Command):
    """Adapts a command to click and adds Docker's conventions: `--flag=false`, the usage line, and help examples."""

    def __init__(self, name: str, declared: CliCommand) -> None:
        settings = {
            "allow_interspersed_args": declared.interspersed,
            "allow_extra_args": True,
            "max_content_width": _HELP_WIDTH,
        }
        parameters = [_to_click_parameter(parameter) for parameter in declared.parameters]
        super().__init__(
            name,
            params=parameters,
            short_help=declared.summary,
            help=declared.function.__doc__,
            context_settings=settings,
        )
        self._declared = declared

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        rest, flags = extract_bool_flags(args, self.get_params(ctx), ctx.allow_interspersed_args)
        try:
            extra = super().parse_args(ctx, rest)
        except click.UsageError as error:
            error.ctx = error.ctx or ctx
            raise
        if extra and not ctx.resilient_parsing:
            raise click.UsageError(suggest.extra_arguments_message(ctx.command_path, self._declared, extra), ctx)
        ctx.params.update(flags)
        return extra

    def invoke(self, ctx: click.Context) -> None:
        self._declared.run(CommandContext(self._declared, ctx.params, ctx.obj, ctx.command_path))

    def format_usage(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        formatter.write_usage(ctx.command_path, f"[OPTIONS] {self._declared.usage}".rstrip())

    def format_help_text(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        text = "\n\n".join(part for part in (self.short_help, inspect.cleandoc(self.help or "")) if part)
        formatter.write_paragraph()
        with formatter.indentation():
            formatter.write_text(text)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        if self._declared.examples:
            with formatter.section("Examples"):
                for example in self._declared.examples:
                    formatter.write(f"{'':>{formatter.current_indent}}{example}\n")


def _to_click_parameter(parameter: CliParameter) -> click.Parameter:
    attrs = dict(parameter.attrs)
    if "type" in attrs:
        attrs["type"] = _to_click_type(attrs["type"])
    if callback := attrs.get("callback"):
        attrs["callback"] = _to_click_callback(parameter, callback)
    if parameter.names:
        return click.Option(list(parameter.declarations), **attrs)
    return click.Argument(list(parameter.declarations), shell_complete=_complete_argument, **attrs)


def _complete_argument(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    from cli.names.complete import complete_names

    root = ctx.find_root()
    assert isinstance(root.command, LazyCommandGroup)
    return complete_names(root.command.session(**root.params), param.metavar or "", incomplete)


def _to_click_type(kind: Any) -> Any:
    if isinstance(kind, ChoiceType):
        return _ClickChoice(kind)
    if isinstance(kind, FloatRange):
        return click.FloatRange(kind.low, kind.high)
    return kind if isinstance(kind, type) else _ClickValueType(kind)


class _ClickChoice(click.Choice[str]):
    """Adapts a ChoiceType to click. Old spellings are accepted but not listed."""

    def __init__(self, choice: ChoiceType) -> None:
        super().__init__(choice.choices)
        self._old_spellings = choice.renames.current_by_old

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return value if value in self._old_spellings else super().convert(value, param, ctx)


class _ClickValueType(click.ParamType):  # type: ignore[type-arg]
    def __init__(self, kind: Any) -> None:
        self.name, self._read = kind.name, kind.read

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if not isinstance(value, str):
            return value
        try:
            return self._read(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)


def _to_click_callback(
    parameter: CliParameter, callback: Callable[..., Any]
) -> Callable[[click.Context, click.Parameter, Any], Any]:
    def call(ctx: click.Context, param: click.Parameter, value: Any) -> Any:
        try:
            return callback(ctx, parameter, value)
        except BadParameter as error:
            raise click.BadParameter(error.message, ctx, param) from None

    return call


def _add_group_options(group: click.Group, declared: CliCommand) -> None:
    @click.pass_context
    def update_session(ctx: click.Context, /, **params: Any) -> None:
        ctx.obj = declared.function(ctx.obj, **params)

    group.params, group.callback = [*map(_to_click_parameter, declared.parameters)], update_session


def create_root_group(declared: CliCommand) -> LazyCommandGroup:
    """Create the root command group. `declared` holds the global options."""
    group = LazyCommandGroup(
        table=catalog.ROOT,
        params=[_to_click_parameter(parameter) for parameter in declared.parameters],
        help=declared.function.__doc__,
        callback=lambda **params: None,
    )

    @click.pass_context
    def create_session(ctx: click.Context, /, **params: Any) -> None:
        ctx.obj = declared.function(**params)

    group.callback, group.session = create_session, declared.function
    return group


def _format_usage_error(error: click.UsageError, args: list[str]) -> str:
    if not isinstance(error, click.NoSuchOption) or error.ctx is None:
        return error.format_message()
    name, command = error.option_name, error.ctx.command
    if isinstance(command, LazyCommandGroup) and (owner := suggest.command_for_misplaced_option(name, args)):
        return f"{name} is an option of `shoal {owner}`: put it after the command name"
    options = [option for parameter in command.get_params(error.ctx) for option in parameter.opts]
    closest = suggest.closest_option(name, options)
    return f"{error.ctx.command_path} has no option {name}" + (f". Did you mean {closest}?" if closest else "")


def run_with_click(group: click.Group, args: list[str]) -> int:
    """Run a command line through click, printing help or usage errors, and return the exit code."""
    try:
        with group.make_context("shoal", args) as ctx:
            group.invoke(ctx)
    except click.exceptions.Exit as signal:
        return signal.exit_code
    except click.exceptions.NoArgsIsHelpError as help:
        click.echo(help.message)
    except click.UsageError as error:
        path = error.ctx.command_path if error.ctx else "shoal"
        click.echo(
            f"{mask_credentials(_format_usage_error(error, args))}\nRun '{path} --help' for more information", err=True
        )
        bad_option = isinstance(error, (click.NoSuchOption, click.BadOptionUsage)) or (
            isinstance(error, click.BadParameter) and isinstance(error.param, click.Option)
        )
        return EXIT_DAEMON if bad_option else 1
    return 0
