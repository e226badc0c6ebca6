"""Rolls out new versions of services, and rolls them back."""
