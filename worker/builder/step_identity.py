"""Defines what identifies a step that changes files, both in the local cache and in --cache-from images. Does no I/O."""

from __future__ import annotations

from dataclasses import dataclass

_KEY_VERSION = 2  # increment it to discard all cached and importable results


@dataclass(frozen=True, kw_only=True)
class StepIdentity:
    """Holds everything that determines a step's result, apart from the preceding steps. Inputs must be JSON-serializable.

    - `history`: the line in the image's history.
    - `needs_buildkit`: the step uses syntax that the classic builder lacks, and that `history` does not show.
    """

    kind: str
    inputs: tuple[object, ...]
    history: str
    needs_buildkit: bool = False

    @property
    def key_parts(self) -> tuple[object, ...]:
        return (_KEY_VERSION, *self.inputs)
