"""Parses KEY=VALUE settings from the command line and from environment and label files."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterable, Mapping

from common.fs.textfiles import decode_text, non_comment_lines, read_text


def parse_key_value(text: str) -> tuple[str, str]:
    """Split key=value. The key and the equals sign are required."""
    key, equals, value = text.partition("=")
    if not key or not equals:
        raise ValueError(f"invalid argument {text!r}: expected key=value")
    return key, value


def parse_driver_option(text: str) -> tuple[str, str]:
    """Split key[=value]. As in Docker, an option such as `encrypted` needs no value."""
    key, _, value = text.partition("=")
    if not key:
        raise ValueError(f"invalid option {text!r}: expected key or key=value")
    return key, value


def parse_label(text: str) -> tuple[str, str]:
    """Split key[=value]."""
    key, _, value = text.partition("=")
    if not key:
        raise ValueError(f"invalid label {text!r}: expected key=value")
    return key, value


def read_non_comment_lines(path: str) -> list[str]:
    """Return the lines of a settings file, without blank lines and comments."""
    try:
        return [line for _, line in non_comment_lines(read_text(path))]
    except OSError as error:
        raise ValueError(f"cannot read {path}: {error.strerror or error}") from None
    except ValueError as error:
        raise ValueError(f"cannot read {path}: {error}") from None


def collect_environment(files: Iterable[str], flags: Iterable[str], env: Mapping[str, str] = os.environ) -> list[str]:
    """Build the API's Env list from files, then flags. A bare NAME takes its value from `env`, or is omitted."""
    settings = [_validate_variable(line, path) for path in files for line in read_non_comment_lines(path)]
    settings += [_validate_variable(text, "") for text in flags]
    result = []
    for setting in settings:
        name, equals, _ = setting.partition("=")
        if equals:
            result.append(setting)
        elif name in env:
            result.append(f"{name}={env[name]}")
    return result


def collect_credentials(files: Iterable[str], flags: Iterable[str]) -> list[str]:
    """Like `collect_environment`, but also accept the `export NAME="VALUE"` lines that providers' manuals show."""
    settings = [_parse_credential(line, path) for path in files for line in read_non_comment_lines(path)]
    return collect_environment((), [*settings, *flags])


def parse_credentials(text: str) -> list[str]:
    """Parse the text of a file for `collect_credentials`, without reading this process's environment. Raises ValueError."""
    settings = []
    for number, line in non_comment_lines(decode_text(text.encode())):
        try:
            setting = _parse_credential(line, "")
            parse_key_value(setting)
        except ValueError:  # its message quotes the line, which may be a secret
            raise ValueError(f'invalid line {number}: expected NAME=VALUE or export NAME="VALUE"') from None
        settings.append(setting)
    return settings


def _parse_credential(line: str, path: str) -> str:
    return _validate_variable(_parse_export(line, path), path)


def read_provider_settings(path: str) -> dict[str, str]:
    """Read NAME=VALUE lines. `export`, and whitespace and quotes around a value, are dropped. Raises ValueError."""
    settings = {}
    for line in read_non_comment_lines(path):
        name, equals, value = (part.strip() for part in _parse_export(line, path).partition("="))
        if not (name and equals):  # the line is not quoted in the message, because it may be a secret
            raise ValueError(f"invalid line in {path}: expected NAME=VALUE")
        is_quoted = len(value) > 1 and value[0] == value[-1] and value[0] in "'\""
        settings[name] = value[1:-1] if is_quoted else value
    return settings


def _parse_export(line: str, path: str) -> str:
    if not line.startswith(("export ", "export\t")):
        return line
    try:
        _, setting = shlex.split(line)
    except ValueError:
        raise ValueError(
            f"invalid line in {path}: expected `export NAME=VALUE`, with quotes around a value that has spaces"
        ) from None
    return setting


def collect_labels(files: Iterable[str], flags: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Merge labels from files and flags. Flags take precedence."""
    return dict([*(parse_label(line) for path in files for line in read_non_comment_lines(path)), *flags])


def _validate_variable(setting: str, path: str) -> str:
    name = setting.partition("=")[0]
    where = f" in {path}" if path else ""
    if not name:
        raise ValueError(f"invalid environment variable {setting!r}{where}: the name is empty")
    if any(c.isspace() for c in name):
        raise ValueError(f"invalid environment variable {setting!r}{where}: the name contains whitespace")
    return setting
