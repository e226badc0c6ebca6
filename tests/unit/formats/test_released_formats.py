"""The code still uses every serialized name of each recorded release. See docs/internals/formats.md."""

from collections.abc import Iterable

import msgspec
import pytest

from tests.harness.needs import require
from tests.unit.formats.catalog import EXTERNAL, INTERNAL, ROOTS
from tests.unit.formats.literals import SourceScan, find_missing_literals, parse_literal
from tests.unit.formats.probes import PROBES
from tests.unit.formats.recording import RELEASES, RETIRED, read_recording, read_sections
from tests.unit.formats.structs import StructureDescriber, find_breaking_changes

RELEASE_NAMES = sorted(path.name for path in RELEASES.iterdir())


@pytest.fixture(scope="module")
def source() -> SourceScan:
    return SourceScan()


def fail_on_changes(release: str, changes: Iterable[tuple[str, str]]) -> None:
    if report := "\n".join(f"{name}: {change}" for name, change in changes):
        pytest.fail(f"formats of release {release} changed (see docs/internals/formats.md):\n{report}", pytrace=False)


@pytest.mark.parametrize("release", RELEASE_NAMES)
def test_structs_keep_their_serialized_structure(release: str) -> None:
    recorded = read_recording(release, "structs")
    # A root that was added later is described in place, as it was in the recording.
    current = StructureDescriber({name: root for name, root in ROOTS.items() if name in recorded}).formats
    changes = (
        (name, change)
        for name, lines in recorded.items()
        for change in find_breaking_changes(lines, current.get(name, ()), external=name in EXTERNAL)
    )
    fail_on_changes(release, changes)


@pytest.mark.parametrize("release", RELEASE_NAMES)
def test_source_keeps_its_serialized_literals(release: str, source: SourceScan) -> None:
    retired = read_sections(RETIRED)
    changes = (
        (category, change)
        for category, lines in read_recording(release, "literals").items()
        for change in find_missing_literals(
            map(parse_literal, lines), source.literals[category], map(parse_literal, retired.get(category, ()))
        )
    )
    fail_on_changes(release, changes)


@pytest.mark.parametrize(
    ("release", "name"), [(release, name) for release in RELEASE_NAMES for name in read_recording(release, "probes")]
)
def test_computed_names_are_unchanged(release: str, name: str) -> None:
    if name == "responses of child processes":
        require("privileges")  # the replication child raises its priority
    missing = set(read_recording(release, "probes")[name]).difference(PROBES[name]())
    fail_on_changes(release, ((name, f"missing: {line}") for line in sorted(missing)))


def test_every_struct_is_part_of_a_format_or_internal(source: SourceScan) -> None:
    serialized = {base for kind in StructureDescriber(ROOTS).classes for base in kind.__mro__}
    unclassified = [
        f"{module.__name__}.{kind.__name__}"
        for module in source.modules
        for kind in vars(module).values()
        if isinstance(kind, type) and issubclass(kind, msgspec.Struct) and kind.__module__ == module.__name__
        if kind not in serialized and not issubclass(kind, INTERNAL)
    ]
    assert not unclassified, f"add {unclassified} to tests/unit/formats/catalog.py, as a root or to INTERNAL"


def test_no_internal_struct_is_decoded(source: SourceScan) -> None:
    decoded = [kind for kind in INTERNAL if kind in source.decoded_types]
    assert not decoded, f"{decoded} are serialized: make them roots in tests/unit/formats/catalog.py"
