"""Decides when an image that Shoal pulled or built for a service is deleted. Nodes and the cluster registry share these rules.

Only an image with an `ImageCollectionState` is collectible. An image that a user pulled, built, tagged, loaded or pushed has none, and
neither has one that an earlier release stored.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import NamedTuple

from common.clock import restart_if_future
from common.model.base import Spec

REPLACED_IMAGE_RETENTION = timedelta(minutes=1)
MIN_UNDEPLOYED_IMAGE_RETENTION = timedelta(hours=24)  # longer than any deploy takes between its first build and its end


class ImageCollectionState(Spec, frozen=True, kw_only=True):
    """Records whether a collectible image has been needed since it was last built or pulled, and since when it has not."""

    was_needed: bool = False
    unneeded_since: datetime | None = None

    def after_check(self, now: datetime, *, is_needed: bool) -> ImageCollectionState:
        if is_needed:
            return ImageCollectionState(was_needed=True)
        return ImageCollectionState(
            was_needed=self.was_needed, unneeded_since=restart_if_future(self.unneeded_since or now, now)
        )


class ImageRetentionPolicy(NamedTuple):
    """Sets how long a collectible image is kept once nothing needs it.

    - `replaced`: it was deployed, and has lost its tag or has a successor in use.
    - `removed`: it was deployed, but has no successor, as after `shoal down`.
    - `undeployed`: it has not been needed yet, so its deploy may still be running.
    """

    replaced: timedelta
    removed: timedelta
    undeployed: timedelta

    @classmethod
    def from_retention(cls, retention: timedelta) -> ImageRetentionPolicy:
        return cls(min(retention, REPLACED_IMAGE_RETENTION), retention, max(retention, MIN_UNDEPLOYED_IMAGE_RETENTION))

    def expiry(self, state: ImageCollectionState, *, is_replaced: bool, is_latest_build: bool) -> datetime | None:
        """Return when to delete the image, or None to keep it.

        `is_latest_build` means that `shoal up --no-build` would deploy this copy, so it waits indefinitely for its first deploy.
        """
        if state.unneeded_since is None:
            return None
        if not state.was_needed:
            return None if is_latest_build else state.unneeded_since + self.undeployed
        return state.unneeded_since + (self.replaced if is_replaced else self.removed)
