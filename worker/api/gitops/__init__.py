"""Polls and deploys followed Git repositories."""
