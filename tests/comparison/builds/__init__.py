"""Compares generated builds with those of Docker's BuildKit. See docs/internals/tests.md."""
