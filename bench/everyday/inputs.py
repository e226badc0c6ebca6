"""Generates inputs from a seed. An input is a function that writes a file or a directory."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from random import Random

Input = Callable[[Path, Random], None]

MB = 10**6
SCRIPT_SIZE = 1500  # bytes, on average
RARE_WORD = "refused"
RARE_WORD_INTERVAL = 1000  # lines
_FILES_PER_DIRECTORY = 100


def random_bytes(size: int) -> Input:
    """Return an input that is one incompressible file."""

    def write(path: Path, random: Random) -> None:
        with path.open("wb") as file:
            for offset in range(0, size, MB):
                file.write(random.randbytes(min(MB, size - offset)))

    return write


def large_file(size: int) -> Input:
    """Return an input that is a directory with one incompressible file."""

    def write(path: Path, random: Random) -> None:
        path.mkdir()
        random_bytes(size)(path / "file-0", random)

    return write


def scripts(count: int) -> Input:
    """Return an input that is a tree of small text files, which have `count` times SCRIPT_SIZE bytes in total."""

    def write(path: Path, random: Random) -> None:
        statements = [f"value_{random.getrandbits(16)} = compute({random.getrandbits(24)})\n" for _ in range(2000)]
        sizes = [SCRIPT_SIZE] * count
        for number in range(1, count, 2):
            difference = random.randrange(SCRIPT_SIZE - 100)
            sizes[number - 1] -= difference
            sizes[number] += difference

        for number, size in enumerate(sizes):
            directory = path / f"package-{number // _FILES_PER_DIRECTORY}"
            directory.mkdir(parents=True, exist_ok=True)
            content = "".join(random.choices(statements, k=size // 20 + 1))
            (directory / f"file-{number}").write_text(content[:size])

    return write


def access_log(lines: int) -> Input:
    """Return an input with lines of about 90 bytes. The first line of each RARE_WORD_INTERVAL contains RARE_WORD."""

    def write(path: Path, random: Random) -> None:
        bits = random.getrandbits
        with path.open("w") as file:
            for number in range(lines):
                result = "200" if number % RARE_WORD_INTERVAL else RARE_WORD
                request = f'"GET /api/items/{bits(20)} HTTP/1.1" {result} {bits(12)} {bits(6)}ms'
                file.write(f"10.0.{bits(8)}.{bits(8)} {request} request_id={bits(64):016x}\n")

    return write


def json_file(content: object) -> Input:
    """Return an input with fixed content, such as a compose file."""

    def write(path: Path, _: Random) -> None:
        path.write_text(json.dumps(content))

    return write
