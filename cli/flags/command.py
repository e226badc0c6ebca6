"""Defines the click classes of all commands and command groups."""

from __future__ import annotations

import inspect
from collections.abc import Mapping, Sequence
from typing import Any

import click

from cli.catalog import FIRST_COMMANDS, CommandEntry, load_command
from cli.flags.normalize import normalize_args


class UnknownCommandError(click.UsageError):
    """Reports that `words[0]` is not a command in `table`."""

    def __init__(self, words: Sequence[str], table: Mapping[str, CommandEntry], ctx: click.Context) -> None:
        super().__init__(f"unknown command: {ctx.command_path} {words[0]}", ctx)
        self.words = words
        self.table = table


class _DockerSyntaxCommand(click.Command):
    """Accepts Docker's option spellings in addition to click's."""

    def __init__(self, name: str, **attrs: Any) -> None:
        super().__init__(name, **attrs)
        self.context_settings["help_option_names"] = ["-h", "--help"]

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            normalized = normalize_args(args, self.get_params(ctx), ctx.allow_interspersed_args)
            ctx.default_map = dict.fromkeys(normalized.disabled_flags, False)
            return super().parse_args(ctx, normalized.args)
        except click.UsageError as error:
            if ctx.resilient_parsing:  # shell completion reports no errors
                return []
            error.ctx = error.ctx or ctx
            raise


class ShoalCommand(_DockerSyntaxCommand):
    """Implements a command. Its help shows the summary from the catalog, the function's docstring and `examples`.

    `usage` is the tail of the usage line. If `interspersed`, options may also follow positional arguments.
    """

    allow_extra_args = True  # parse_args rejects them, with a better message than click's

    def __init__(
        self, name: str, *, usage: str = "", examples: Sequence[str] = (), interspersed: bool = True, **attrs: Any
    ) -> None:
        super().__init__(name, **attrs)
        self.usage = usage
        self.examples = examples
        self.allow_interspersed_args = interspersed

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        extra = super().parse_args(ctx, args)
        if extra and not ctx.resilient_parsing:
            raise click.UsageError(_describe_extra_arguments(ctx, self.usage, extra), ctx)
        return extra

    def format_usage(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        formatter.write_usage(ctx.command_path, f"[OPTIONS] {self.usage}".rstrip())

    def format_help_text(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        text = "\n\n".join(part for part in (self.short_help, inspect.cleandoc(self.help or "")) if part)
        formatter.write_paragraph()
        with formatter.indentation():
            formatter.write_text(text)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        if self.examples:
            with formatter.section("Examples"):
                for example in self.examples:
                    formatter.write(f"{'':>{formatter.current_indent}}{example}\n")


class LazyCommandGroup(_DockerSyntaxCommand, click.Group):
    """Imports the commands of a catalog table on demand."""

    def __init__(self, name: str, *, table: Mapping[str, CommandEntry], **attrs: Any) -> None:
        super().__init__(name, **attrs)
        self._table = table

    def list_commands(self, ctx: click.Context) -> list[str]:
        return [name for name, entry in self._table.items() if entry.section]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        entry = self._table.get(cmd_name)
        if entry is None:
            return None
        if isinstance(entry.target, dict) and not entry.options:
            return LazyCommandGroup(cmd_name, table=entry.target, help=entry.summary)
        return load_command(entry)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name = args[0]
        if not name.startswith("-") and name not in self._table and not ctx.resilient_parsing:
            raise UnknownCommandError(args, self._table, ctx)
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        sections: dict[str, list[str]] = {}
        for name in self.list_commands(ctx):
            sections.setdefault(self._table[name].section, []).append(name)
        self._format_sections(sections, formatter)

    def _format_sections(self, sections: Mapping[str, Sequence[str]], formatter: click.HelpFormatter) -> None:
        for title, names in sections.items():
            with formatter.section(title):
                formatter.write_dl([(name, self._table[name].summary) for name in names])


class RootCommandGroup(LazyCommandGroup):
    """Implements `shoal` itself, whose help lists only the commands that a newcomer needs."""

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        self.format_usage(ctx, formatter)
        self.format_help_text(ctx, formatter)
        self._format_sections(FIRST_COMMANDS, formatter)
        formatter.write_paragraph()
        formatter.write_text("Docker's commands work too, such as run, ps, build and service.")
        formatter.write_text("Run 'shoal help --all' for all commands and the global options.")
        formatter.write_text("Run 'shoal help COMMAND' for a command's options and examples.")

    def get_full_help(self, ctx: click.Context) -> str:
        formatter = ctx.make_formatter()
        super().format_help(ctx, formatter)
        return formatter.getvalue().rstrip()


def _describe_extra_arguments(ctx: click.Context, usage: str, args: Sequence[str]) -> str:
    path = ctx.command_path
    if any(isinstance(parameter, click.Argument) for parameter in ctx.command.params):
        return f"too many arguments: {' '.join(args)}. Usage: {path} {usage}"
    filtered = any("--filter" in parameter.opts for parameter in ctx.command.params)
    return f"`{path}` accepts no arguments: " + (f"use --filter name={args[0]}" if filtered else f"remove {args[0]!r}")
