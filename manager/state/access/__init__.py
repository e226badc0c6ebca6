"""Manages users' credentials, and records what users change."""
