"""Reports work outside the Dockerfile, such as fetching sources and exporting the result, as build steps."""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime

from common.errors import ShoalError
from common.masking import mask_credentials
from worker.builder.base import BuildProgressCallback, BuildStep, StepCompleted, StepFailed, StepStarted


def make_build_step(text: str) -> BuildStep:
    text = mask_credentials(text)
    return BuildStep(id=f"sha256:{hashlib.sha256(text.encode('utf-8', 'surrogateescape')).hexdigest()}", text=text)


@asynccontextmanager
async def track_build_step(progress: BuildProgressCallback, step: BuildStep) -> AsyncIterator[None]:
    """Report the step's start, then its completion or failure. A canceled step reports nothing further."""
    progress(StepStarted(step=step, at=datetime.now(UTC)))
    try:
        yield
    except ShoalError as error:
        progress(StepFailed(step=step, at=datetime.now(UTC), message=error.message))
        raise
    progress(StepCompleted(step=step, at=datetime.now(UTC)))
