"""Provides what all worker components share: the event bus, keyed locks, host information and HTTP helpers."""
