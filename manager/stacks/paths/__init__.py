"""Keeps the data in a stack's project paths across deploys."""
