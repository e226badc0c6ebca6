"""Parses the argument forms that instructions share: flags, words, JSON arrays and name=value pairs. Does no I/O."""

from __future__ import annotations

import json
from typing import Any

from common.errors import InvalidArgument
from common.masking import mask_credentials
from worker.builder.dockerfile.flags import InstructionFlags
from worker.builder.dockerfile.instructions import Command
from worker.builder.dockerfile.lines import DockerfileLine, split_words

KEYWORDS_WITH_FLAGS = ("FROM", "RUN", "COPY", "ADD", "HEALTHCHECK")


class InstructionArgs:
    """The arguments of one instruction, as passed to its parser."""

    def __init__(self, line: DockerfileLine, escape: str) -> None:
        self.line = line
        self.escape = escape
        self.flags = InstructionFlags(line.keyword, line.rest, escape) if line.keyword in KEYWORDS_WITH_FLAGS else None
        self.text = self.flags.remainder if self.flags else line.rest
        self.common_fields: dict[str, Any] = {"text": mask_credentials(line.text), "line": line.number}

    def require_text(self, expected: str = "at least one argument") -> str:
        if not self.text:
            raise InvalidArgument(f"{self.line.keyword} requires {expected}")
        return self.text

    def tokens(self) -> list[str]:
        return split_words(self.text, self.escape)

    def require_one_word(self) -> str:
        if len(self.tokens()) != 1:
            raise InvalidArgument(f"{self.line.keyword} requires exactly one argument")
        return self.text

    def json_form(self) -> list[str] | None:
        """Return the arguments of the JSON array form, or None if they are not in that form."""
        if not self.text.startswith("["):
            return None
        try:
            value = json.loads(self.text)
        except ValueError:
            return None
        return value if isinstance(value, list) and all(isinstance(word, str) for word in value) else None

    def command(self) -> Command:
        """Parse a command in exec or shell form. It may be empty, which clears the base image's command."""
        argv = self.json_form()
        return Command((self.text,), shell=True) if argv is None else Command(tuple(argv))

    def key_value_pairs(self) -> tuple[tuple[str, str], ...]:
        """Parse name=value pairs, or the legacy "name value" form."""
        words = split_words(self.require_text(), self.escape)
        if "=" not in words[0]:
            value = self.text[len(words[0]) :].strip()
            if not value:
                raise InvalidArgument(
                    f"{self.line.keyword} must have two arguments: use {self.line.keyword} {words[0]}=VALUE"
                )
            return ((words[0], value),)
        parts = [word.partition("=") for word in words]
        for name, equals, _ in parts:
            if not equals:
                raise InvalidArgument(f"can't find = in {name!r}: it must be of the form name=value")
            if not name:
                raise InvalidArgument(f"{self.line.keyword} names can not be blank")
        return tuple((name, value) for name, _, value in parts)
