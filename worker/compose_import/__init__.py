"""Finds Docker Compose projects on this node, and does its part of their import (docs/internals/import.md)."""
