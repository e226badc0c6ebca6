"""Implements --cache-from: reuses layers of images whose history shows the same steps on the same base."""

from __future__ import annotations

from collections.abc import Sequence

from worker.builder.build_state import BuildStageResult, RunningBuild
from worker.builder.reporter import BuildStepReporter
from worker.images.catalog import StoredImage
from worker.images.config import ImageHistoryEntry


class _Candidate:
    """An image that is matched step by step. `chains` and `history` cover the part above the base image."""

    def __init__(self, chains: Sequence[str], history: Sequence[ImageHistoryEntry]) -> None:
        self._chains = list(chains)
        self._history = list(history)

    def match_step(self, text: str) -> str | None:
        """Consume the next history entry and return its chain id, "" if it has no layer, or None if it does not match."""
        if not self._history or self._history[0].created_by != text:
            return None
        if self._history.pop(0).empty_layer:
            return ""
        return self._chains.pop(0) if self._chains else None


class CacheFromImages:
    """Tracks the --cache-from images of one stage. An image is dropped once its history differs from the stage's steps."""

    def __init__(self) -> None:
        self._candidates: list[_Candidate] = []

    async def load_candidates(self, build: RunningBuild, base: BuildStageResult, reporter: BuildStepReporter) -> None:
        for name in build.request.cache_from:
            if image := await build.bases.try_resolve(name, reporter):
                self._add_candidate(image, base)
        for text, _ in base.history:  # the steps of the stages that this one extends
            self.match_step(text)

    def _add_candidate(self, image: StoredImage, base: BuildStageResult) -> None:
        chains, steps = list(base.stack.base), base.image.history
        same = [step.created_by for step in image.config.history[: len(steps)]] == [step.created_by for step in steps]
        if same and image.chains[: len(chains)] == chains:
            self._candidates.append(_Candidate(image.chains[len(chains) :], image.config.history[len(steps) :]))

    def match_step(self, text: str) -> str | None:
        """Advance by one step and return a matching image's chain id, "" if the step has no layer, or None if no image matches."""
        results = [(candidate, candidate.match_step(text)) for candidate in self._candidates]
        self._candidates = [candidate for candidate, chain in results if chain is not None]
        return next((chain for _, chain in results if chain is not None), None)
