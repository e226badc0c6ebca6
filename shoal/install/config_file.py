"""Edits the daemon's configuration file, keeping the administrator's other lines."""

from __future__ import annotations

import re
from pathlib import Path

from common.fs.durable import write_file_atomically
from common.fs.textfiles import read_text

_TABLE_HEADER = re.compile(r"^[ \t]*\[", re.MULTILINE)


def store_setting(config_file: Path, name: str, value: str) -> None:
    """Set a scalar to the TOML text `value`. It goes to the top of the file, where it is outside all tables."""
    config_file = config_file.resolve()
    config_file.parent.mkdir(parents=True, exist_ok=True)
    config_file.touch(mode=0o644)
    text = read_text(config_file)

    header = _TABLE_HEADER.search(text)
    tables_start = header.start() if header else len(text)
    assignment = re.compile(rf"""^[ \t]*["']?{re.escape(name)}["']?[ \t]*=.*\n?""", re.MULTILINE)
    other_settings = assignment.sub("", text[:tables_start])

    content = f"{name} = {value}\n{other_settings}{text[tables_start:]}"
    write_file_atomically(config_file, content.encode(), mode=config_file.stat().st_mode & 0o777)
