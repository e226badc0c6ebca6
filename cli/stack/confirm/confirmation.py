"""Applies the outcome of a deploy's findings."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cli.api.errors import CliError
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE
from cli.consent import Stopped, require_consent
from cli.escape import escape_controls_keep_newlines
from cli.stack.checks.finding import Finding, Severity


class DeployStopped(Stopped):
    """`summary` has the harms without their remedies."""

    def __init__(self, harms: Sequence[str], findings: Iterable[Finding]) -> None:
        super().__init__(harms)
        texts = (finding.text.removesuffix(f"\n{finding.remedy}") for finding in findings)
        self.summary = escape_controls_keep_newlines("\n".join(texts))


class Confirmation:
    """Remembers the stops that were passed, so that a check that runs again reports only new ones.

    A stack that is not strict has a stored --yes, which passes all stops except those with `needs_flag`.
    """

    def __init__(self, *, yes: bool, is_strict: bool = True) -> None:
        self._yes = yes
        self._is_strict = is_strict
        self.passed: list[str] = []
        self.has_asked = False

    def needs_consent(self, findings: Iterable[Finding]) -> bool:
        return not all(map(self._is_allowed, self._list_new_stops(findings)))

    def confirm(self, findings: Sequence[Finding]) -> None:
        """Raises CliError if the command has to stop, and SilentExit if the user declines."""
        self.raise_errors(findings)
        stops = self._list_new_stops(findings)
        is_allowed = not self.needs_consent(stops)
        try:
            require_consent([stop.text for stop in stops], yes=is_allowed)
        except Stopped as stopped:
            raise DeployStopped(stopped.harms, stops) from None
        self.passed += (stop.text for stop in stops)
        self.has_asked |= not is_allowed

    def raise_errors(self, findings: Sequence[Finding]) -> None:
        if errors := _select(findings, Severity.ERROR):
            self.warn(findings)
            raise CliError(errors[0].text, EXIT_INVALID_COMPOSE)

    def warn(self, findings: Iterable[Finding]) -> None:
        """Print the new stops of a command that changes nothing. An incomplete checkout, for example, often explains an error."""
        require_consent([stop.text for stop in self._list_new_stops(findings)], yes=True)

    def _list_new_stops(self, findings: Iterable[Finding]) -> list[Finding]:
        return [stop for stop in _select(findings, Severity.STOP) if stop.text not in self.passed]

    def _is_allowed(self, stop: Finding) -> bool:
        return self._yes or not (self._is_strict or stop.needs_flag)


def list_notes(findings: Iterable[Finding], *, with_repeats: bool = False) -> list[str]:
    return [note.text for note in _select(findings, Severity.NOTE) if with_repeats or not note.is_repeat]


def list_stops(findings: Iterable[Finding]) -> list[str]:
    return [stop.text for stop in _select(findings, Severity.STOP)]


def _select(findings: Iterable[Finding], severity: Severity) -> list[Finding]:
    return [finding for finding in findings if finding.severity is severity]
