"""Checks the output of a timed command, so that a failure cannot pass for speed."""

from __future__ import annotations

import re
from dataclasses import dataclass


@dataclass(frozen=True)
class Output:
    stdout: bytes
    stderr: bytes
    size: int  # of the standard output, which is not kept for a `Bytes` check


@dataclass(frozen=True)
class Contains:
    """Either stream matches a regular expression."""

    pattern: str

    def accepts(self, output: Output) -> bool:
        return re.search(self.pattern.encode(), output.stdout + output.stderr, re.MULTILINE) is not None


@dataclass(frozen=True)
class Count:
    """The standard output has exactly `count` matches of a regular expression."""

    pattern: str
    count: int

    def accepts(self, output: Output) -> bool:
        return len(re.findall(self.pattern.encode(), output.stdout, re.MULTILINE)) == self.count


@dataclass(frozen=True)
class Lines:
    count: int

    def accepts(self, output: Output) -> bool:
        return output.stdout.count(b"\n") == self.count


@dataclass(frozen=True)
class Bytes:
    """The standard output has `count` bytes, and up to `overhead` more."""

    count: int
    overhead: int = 0

    def accepts(self, output: Output) -> bool:
        return self.count <= output.size <= self.count + self.overhead


@dataclass(frozen=True)
class AnyOutput:
    """For a command without significant output, whose effect is checked by `verify` or by the next row."""

    def accepts(self, output: Output) -> bool:
        return True


Check = Contains | Count | Lines | Bytes | AnyOutput
ANY = AnyOutput()
ID = Contains("[0-9a-z]{25}")
