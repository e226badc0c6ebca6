"""Prints the findings of a command, and confirms them with one question."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cli.api.errors import CliError
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE
from cli.escape import echo, escape_controls_keep_newlines
from cli.show.prompt import confirm, is_interactive
from cli.stack.checks.finding import Finding, Severity

_WARNINGS = (Severity.WARNING, Severity.STOP)


class Confirmation:
    """Remembers what was shown, so that a check that runs again reports only what is new. With `yes`, it only warns."""

    def __init__(self, *, yes: bool) -> None:
        self._yes = yes
        self._shown: set[Finding] = set()
        self.has_asked = False

    @property
    def can_ask(self) -> bool:
        return not self._yes and is_interactive()

    def confirm(self, findings: Sequence[Finding]) -> None:
        """Raises SilentExit if the user declines, and CliError if the command has to stop."""
        self.raise_if_stopped(findings)
        if not self.can_ask:
            self.report(findings)
        elif texts := self._take_new(_select(findings, Severity.QUESTION, *_WARNINGS)):
            self.has_asked = True
            confirm(False, "\n".join(texts), "Nothing was changed.")

    def raise_if_stopped(self, findings: Sequence[Finding]) -> None:
        if self._stops_script(findings) or _select(findings, Severity.ERROR):
            self.report(findings)

    def report(self, findings: Sequence[Finding]) -> None:
        """Print the warnings without asking. Raises CliError if the command has to stop."""
        texts = self._take_new(_select(findings, *_WARNINGS))
        if self._stops_script(findings):
            raise CliError("\n".join([*texts, "Nothing was changed. If this is intended, run `shoal up --yes`."]))
        for text in texts:
            _warn(text)
        if errors := _select(findings, Severity.ERROR):
            raise CliError(errors[0].text, EXIT_INVALID_COMPOSE)

    def _stops_script(self, findings: Iterable[Finding]) -> bool:
        return not self._yes and not is_interactive() and bool(_select(findings, Severity.STOP))

    def _take_new(self, findings: Iterable[Finding]) -> list[str]:
        new = [finding for finding in dict.fromkeys(findings) if finding not in self._shown]
        self._shown.update(new)
        return [escape_controls_keep_newlines(finding.text) for finding in new]


def report_preview(findings: Sequence[Finding]) -> None:
    """Print the findings that a preview does not list in its plan. Raises CliError for an error."""
    printed = [finding for finding in findings if not finding.in_plan]
    Confirmation(yes=True).report(printed)
    for finding in _select(printed, Severity.REMINDER):
        _warn(finding.text)


def list_notes(findings: Iterable[Finding]) -> list[str]:
    return [finding.text for finding in _select(findings, Severity.NOTE)]


def _select(findings: Iterable[Finding], *severities: Severity) -> list[Finding]:
    return [finding for finding in findings if finding.severity in severities]


def _warn(text: str) -> None:
    echo(f"WARNING: {text}", err=True)
