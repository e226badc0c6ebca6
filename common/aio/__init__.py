"""Concurrency helpers for asyncio: backoff, supervision, timeouts, request coalescing and daemon threads."""
