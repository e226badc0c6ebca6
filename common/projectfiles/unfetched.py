"""Declares the parts of a commit that a checkout has not fetched."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple


class UnfetchedFiles(NamedTuple):
    """Lists the empty submodules and the Git LFS pointers in one build or mounted path, relative to it or to the project.

    `is_new` and `is_deployed` mean that the stack is known not to have these gaps yet, or to have them, whatever it has recorded.
    """

    submodules: Sequence[str] = ()
    pointers: Sequence[str] = ()
    is_new: bool = False
    is_deployed: bool = False

    @property
    def names(self) -> list[str]:
        return [*self.submodules, *self.pointers]
