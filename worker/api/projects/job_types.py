"""Declares the job of worker/api/projects/reading.py. Its keys are a frozen format."""

from typing import TypedDict


class ReadComposeJob(TypedDict):
    folder: str
    path: str
    stack: str
    memory: int  # the limit, in bytes
