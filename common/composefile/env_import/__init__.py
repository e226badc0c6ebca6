"""Reads an env file in order to store it, for `shoal env import` and for uploads to the API."""
