"""Declares the job of worker/api/projects/reading.py. Its keys are a frozen format."""

from typing import NotRequired, TypedDict


class ReadComposeJob(TypedDict):
    folder: str
    path: str
    stack: str
    with_paths: NotRequired[bool]  # set by version 0.2.0 for a followed repository
    memory: int  # the limit, in bytes
