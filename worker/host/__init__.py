"""Provides what all worker components share: the `Engine` bundle, the event bus, keyed locks, host information and HTTP helpers."""
