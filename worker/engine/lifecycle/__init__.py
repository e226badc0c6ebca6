"""Implements the container lifecycle: create, start, exec, health checks, stop, restart and remove.

Transitions hold the container's lock. Cleanup steps are idempotent, so that worker/engine/lifecycle/recovery.py can finish or
roll back any operation that a crash interrupted.
"""
