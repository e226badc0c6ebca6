"""Serves images and registries."""
