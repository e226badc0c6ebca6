"""Reads and writes the recorded formats of releases.

To record the checked-out code as a release: `python -m tests.unit.formats.recording NAME`.
"""

import sys
from collections.abc import Iterable, Mapping
from pathlib import Path

from tests.unit.formats.catalog import ROOTS
from tests.unit.formats.literals import SourceScan, format_literal
from tests.unit.formats.probes import PROBES
from tests.unit.formats.structs import StructureDescriber

RELEASES = Path(__file__).with_name("releases")
RETIRED = Path(__file__).with_name("retired.txt")
_HEADING = "## "


def read_sections(file: Path) -> dict[str, list[str]]:
    sections: dict[str, list[str]] = {}
    lines: list[str] = []  # text before the first heading is discarded
    for line in file.read_text().splitlines():
        if line.startswith(_HEADING):
            lines = sections.setdefault(line.removeprefix(_HEADING), [])
        elif line and not line.startswith("# "):
            lines.append(line)
    return sections


def read_recording(release: str, name: str) -> dict[str, list[str]]:
    """Returns the sections of one recorded file, without the lines and sections that retired.txt lists."""
    sections = read_sections(RELEASES / release / f"{name}.txt")
    for heading, retired in read_sections(RETIRED).items():
        if retired == ["*"]:
            sections.pop(heading, None)
        for line in retired:
            if line in sections.get(heading, ()):
                sections[heading].remove(line)
    return sections


def _write_sections(file: Path, sections: Mapping[str, Iterable[str]]) -> None:
    blocks = ("\n".join([_HEADING + heading, *sorted(sections[heading])]) for heading in sorted(sections))
    file.write_text("\n\n".join(blocks) + "\n")


def record_release(release: str) -> None:
    directory = RELEASES / release
    if directory.exists():
        sys.exit(f"release {release} is already recorded in {directory}: choose another name")
    files = {
        "structs": StructureDescriber(ROOTS).formats,
        "literals": {category: map(format_literal, found) for category, found in SourceScan().literals.items()},
        "probes": {name: set(probe()) for name, probe in PROBES.items()},
    }
    directory.mkdir(parents=True)
    for name, sections in files.items():
        _write_sections(directory / f"{name}.txt", sections)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: python -m tests.unit.formats.recording NAME")
    record_release(sys.argv[1])
