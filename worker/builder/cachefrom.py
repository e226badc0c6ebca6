"""Implements --cache-from: finds steps in images by the keys that their history records.

Like Docker's classic builder, a classic build follows the history's text instead, but it still rejects a step with another key.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import NamedTuple

from worker.builder.build_state import BuildStageResult, RunningBuild
from worker.builder.reporter import BuildStepReporter
from worker.builder.step_identity import StepIdentity
from worker.images.catalog import StoredImage


class ImageStep(NamedTuple):
    """An entry of an image's history. `chain` is its layer and `parent` the layer below. Each field is "" if there is none."""

    text: str
    key: str
    parent: str
    chain: str


class CacheFromImages:
    """Holds the steps of one stage's --cache-from images."""

    def __init__(self, build: RunningBuild) -> None:
        self._build = build
        self._by_key: dict[str, list[ImageStep]] = {}
        self._histories: list[deque[ImageStep]] = []  # the remaining steps of the images whose text has matched so far

    async def load_candidates(self, base: BuildStageResult, reporter: BuildStepReporter) -> None:
        for name in self._build.request.cache_from:
            if image := await self._build.bases.try_resolve(name, reporter):
                self._add_candidate(image, base)
        for entry in base.image.history:
            self.follow_history(entry.created_by)
        for text, _ in base.history:  # the steps of the stages that this one extends
            self.follow_history(text)

    def _add_candidate(self, image: StoredImage, base: BuildStageResult) -> None:
        if tuple(image.chains[: len(base.stack.base)]) != base.stack.base:
            return
        steps = deque(_list_steps(image))
        self._histories.append(steps)
        for step in steps:
            self._by_key.setdefault(step.key, []).append(step)

    def follow_history(self, text: str) -> list[ImageStep]:
        """Advance by one instruction, and return its entry in each image whose history has had the same text so far."""
        self._histories = [steps for steps in self._histories if steps and steps[0].text == text]
        return [steps.popleft() for steps in self._histories]

    def match_step(self, step: StepIdentity, key: str) -> list[ImageStep]:
        """Advance by one instruction that changes files, and return its results in the images."""
        same_text = self.follow_history(step.history)
        if not self._build.request.is_classic:
            return self._by_key.get(key, [])
        return [match for match in same_text if match.key == key or not (match.key or step.needs_buildkit)]


def _list_steps(image: StoredImage) -> Iterator[ImageStep]:
    """Pair the history with the layers. The lowest layers have no entries if the base image had no history."""
    history = image.config.history
    position = len(image.chains) - sum(not entry.empty_layer for entry in history)
    chains = dict(enumerate(image.chains))
    for entry in history:
        parent = chains.get(position - 1, "")
        chain = ""
        if not entry.empty_layer:
            chain = chains.get(position, "")
            position += 1
        yield ImageStep(entry.created_by, entry.step_key, parent, chain)
