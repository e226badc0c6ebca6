"""Finds the variables whose values came from a shell or an uncommitted env file, and would be lost.

Another value of the same kind, such as a build number or a rotated secret, is intended. Otherwise:

1. An empty value, a sample and a default are losses. CI systems pass a secret that does not exist as an empty value.
2. The checkout that supplied a value is allowed to leave it out if a default applies, and to return its own file to the sample.
3. A switch such as DEBUG=1 is no secret, so the directory that set it is allowed to drop it in any way. So is an env file that has
   other deployed values which are not samples, because it comes from the same source.
4. A variable that was deleted from the example is allowed to be missing, unless a setting would get an empty value.
"""

from __future__ import annotations

from collections.abc import Iterator

from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.sources import Source
from cli.stack.checkout.value_files import ENV_FILE, Fallback, ValueFile, ValueRead
from cli.stack.checks.guard.cause import Cause, UnintendedChange
from cli.stack.checks.guard.last_deploy import LastDeploy
from common.compose.variables import digest_text
from common.composefile.variable_uses import VariableUse

_EMPTY = digest_text("")
_SWITCHES = {
    digest_text(spelling)
    for word in ("0", "1", "false", "true", "no", "yes", "off", "on")
    for spelling in (word, word.upper(), word.title())
}


def find_lost_values(checkout: Checkout, last: LastDeploy) -> Iterator[UnintendedChange]:
    cause = Cause(
        "These variables would lose their deployed values to an empty one, a sample or a default:",
        f"Supply the values again, or store them with `shoal env set -p {checkout.project.name} NAME`.",
    )
    for read in (*_find_interpolations(checkout, last), *_find_environment(checkout, last)):
        if not last.changes.keeps(read.setting):
            yield UnintendedChange(cause, read.setting, read.name)


def _find_interpolations(checkout: Checkout, last: LastDeploy) -> Iterator[ValueRead]:
    stored = checkout.project.compose.variables.layers.stored
    for read, use in checkout.reads.find_inputs():
        if read.is_overridden or read.name in stored or last.has_value(read.name):
            continue
        sources = last.find_value_sources(read) or last.find_shell_sources(read)
        if any(_loses_interpolation(checkout, last, read, use, source) for source in sources):
            yield read


def _loses_interpolation(
    checkout: Checkout, last: LastDeploy, read: ValueRead, use: VariableUse, source: Source
) -> bool:
    compose = checkout.project.compose
    if source.digests[read.name] == _EMPTY or _withdraws_switch(last, read, source):
        return False
    is_emptied_by_shell = compose.variables.layers.source_of(read.name) == "shell"
    if source.file and not is_emptied_by_shell and not _is_rewritten(read, source):
        return False
    if not checkout.reads.is_empty(read.name):
        return _gets_sample(last, read, source)
    if _stays_unset(checkout, read, use) and _is_deleted_from_example(read, source):
        return False

    fallback = checkout.reads.predict_fallback(use, read.name)
    if fallback is Fallback.DEFAULT:
        return read.name in compose.env or not _may_be_left_out(last, read, source)
    return fallback is Fallback.EMPTY


def _find_environment(checkout: Checkout, last: LastDeploy) -> Iterator[ValueRead]:
    for service in checkout.project.compose["services"]:
        sources = [source for source in last.sources.get(f"services.{service}", ()) if source.kind == ENV_FILE]
        names = [name for source in sources for name in source.digests]
        for read in checkout.reads.find_environment(service, names) if names else ():
            if any(_loses_environment(last, read, source) for source in last.find_value_sources(read)):
                yield read


def _loses_environment(last: LastDeploy, read: ValueRead, source: Source) -> bool:
    if read.is_overridden or source.file not in (each.file.name for each in read.files):
        return False
    if source.digests[read.name] in ("", _EMPTY) or _withdraws_switch(last, read, source):
        return False
    if not _is_rewritten(read, source):
        return False

    digest = read.supplier.current.get(read.name) if read.supplier else None
    if digest is None:
        return not _may_be_left_out(last, read, source)
    return digest == _EMPTY or _gets_sample(last, read, source)


def _withdraws_switch(last: LastDeploy, read: ValueRead, source: Source) -> bool:
    if source.digests[read.name] not in _SWITCHES:
        return False
    return last.is_own(source) or not last.is_other_directory or _has_deployed_secret(last, read, source)


def _has_deployed_secret(last: LastDeploy, read: ValueRead, source: Source) -> bool:
    """Return whether this checkout's version of the file has one of the uncommitted values that it was deployed with."""
    file = _find_same_file(read, source)
    if file is None:
        return False
    sources = (each for sources in last.sources.values() for each in sources if each.file == source.file)
    return any(
        each.digests[name] not in (sample, _EMPTY, *_SWITCHES) and file.current.get(name) == each.digests[name]
        for each in sources
        for name, sample in each.edits.items()
    )


def _may_be_left_out(last: LastDeploy, read: ValueRead, source: Source) -> bool:
    return last.is_own(source) or _is_deleted_from_example(read, source)


def _stays_unset(checkout: Checkout, read: ValueRead, use: VariableUse) -> bool:
    """Return whether the container gets no such variable, because `environment` lists only its name."""
    return use.value == [read.name, None] and read.name not in checkout.project.compose.env


def _is_deleted_from_example(read: ValueRead, source: Source) -> bool:
    file = _find_same_file(read, source)
    had_sample = bool(source.edits.get(read.name))
    return had_sample and file is not None and bool(file.samples) and read.name not in file.samples


def _find_same_file(read: ValueRead, source: Source) -> ValueFile | None:
    return next((each for each in read.files if each.file.name == source.file), None)


def _is_rewritten(read: ValueRead, source: Source) -> bool:
    """Return whether a file's uncommitted value has changed. edits.py decides whether a committed one may replace it."""
    deployed = source.digests[read.name]
    is_sample = source.edits.get(read.name, deployed if source.tracked else "") == deployed
    if is_sample or not deployed:
        return False

    supplier = read.supplier
    if supplier is None:
        return True
    is_committed = supplier.file.is_tracked and not supplier.has_edit(read.name)
    return not is_committed and supplier.current.get(read.name) != deployed


def _gets_sample(last: LastDeploy, read: ValueRead, source: Source) -> bool:
    supplier = read.supplier
    deployed = source.digests[read.name]
    if supplier is None or not deployed or supplier.current.get(read.name) == deployed:
        return False

    is_sample = supplier.current.get(read.name) == supplier.samples.get(read.name)
    if source.file:
        return is_sample and read.name in source.edits and not last.is_own(source)
    has_git = supplier.file.is_tracked or bool(supplier.file.commit)
    return is_sample if has_git else not last.is_own(source)  # without Git, any file may hold samples
