"""Prints the findings of a command, and confirms them with one question."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cli.api.errors import CliError, SilentExit
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE
from cli.escape import echo, escape_control_chars, escape_controls_keep_newlines
from cli.show.prompt import ask, ask_yes_or_no, confirm, is_interactive
from cli.stack.checks.finding import Finding, Severity

_WARNINGS = (Severity.WARNING, Severity.STOP)
_QUESTIONS = (Severity.QUESTION, *_WARNINGS)
_DECLINED = "Nothing was changed."
_TAG_RISK = "A new image may convert the service's data, which a rollback does not undo."
_ACCEPT_ADVICE = "Nothing was changed. If this is intended, run `shoal up --yes` with the same options."


class DeployStopped(CliError):
    """A check has stopped a script that did not pass --yes. `summary` has the `reasons` without their remedies."""

    def __init__(self, findings: Sequence[Finding]) -> None:
        reasons = [*map(_format_warning, findings)]
        super().__init__("\n".join([*reasons, _ACCEPT_ADVICE]))
        self.reasons = reasons
        self.summary = "\n".join(map(_format_without_remedy, findings))


class Confirmation:
    """Remembers what was shown, so that a check that runs again reports only what is new. With `yes`, it only warns."""

    def __init__(self, *, yes: bool) -> None:
        self._yes = yes
        self._shown: set[Finding] = set()
        self.has_asked = False
        self.follows_moved_tags: bool | None = None  # until the user has chosen

    @property
    def can_ask(self) -> bool:
        return not self._yes and is_interactive()

    def would_ask(self, findings: Sequence[Finding]) -> bool:
        return self.can_ask and not self._shown.issuperset(_select(findings, *_QUESTIONS))

    def confirm(self, findings: Sequence[Finding], moved_tags: Sequence[str] = ()) -> None:
        """Pass `moved_tags` only if it `can_ask`.

        Raises SilentExit if the user declines, and CliError if the command has to stop.
        """
        if not self.can_ask:
            self.report(findings)
            return
        self.raise_if_stopped(findings)
        self.report(_select(findings, Severity.ADVICE))

        new = self._take_new(_select(findings, *_QUESTIONS))
        warning = "\n".join(escape_controls_keep_newlines(finding.text) for finding in new)
        if moved_tags:
            self.follows_moved_tags = _ask_about_tags(warning, moved_tags)
        elif warning:
            confirm(False, warning, _DECLINED)
        self.has_asked |= bool(warning or moved_tags)

    def raise_if_stopped(self, findings: Sequence[Finding]) -> None:
        if self._stops_script(findings) or _select(findings, Severity.ERROR):
            self.report(findings)

    def report(self, findings: Sequence[Finding]) -> None:
        """Print the warnings without asking. Raises CliError if the command has to stop."""
        warnings = self._take_new(_select(findings, Severity.ADVICE, *_WARNINGS))
        if self._stops_script(findings):
            raise DeployStopped(warnings)
        for warning in warnings:
            _warn(_format_warning(warning))
        if errors := _select(findings, Severity.ERROR):
            raise CliError(errors[0].text, EXIT_INVALID_COMPOSE)

    def _stops_script(self, findings: Iterable[Finding]) -> bool:
        return not self._yes and not is_interactive() and bool(_select(findings, Severity.STOP))

    def _take_new(self, findings: Iterable[Finding]) -> list[Finding]:
        new = [finding for finding in dict.fromkeys(findings) if finding not in self._shown]
        self._shown.update(new)
        return new


def _format_warning(finding: Finding) -> str:
    return escape_controls_keep_newlines(finding.text)


def _format_without_remedy(finding: Finding) -> str:
    remedy = escape_controls_keep_newlines(finding.remedy)
    return _format_warning(finding).removesuffix(f"\n{remedy}")


def _ask_about_tags(warning: str, moved_tags: Sequence[str]) -> bool:
    """Return whether to use the new images. The same question confirms any `warning`."""
    tags = "\n".join((*map(escape_control_chars, moved_tags), _TAG_RISK))
    if not warning:
        return ask_yes_or_no(f"{tags}\nUse the new image? Otherwise, the deploy continues with the current one.")

    answer = ask(f"WARNING! {warning}\n{tags}\nContinue with the new image (y), or keep the current one (k)? [y/k/N]")
    if answer not in ("y", "yes", "k", "keep"):
        echo(_DECLINED, err=True)
        raise SilentExit(1)
    return answer in ("y", "yes")


def report_plan_findings(findings: Sequence[Finding]) -> None:
    """Print the findings that a plan does not list in its notes. Raises CliError for an error."""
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
