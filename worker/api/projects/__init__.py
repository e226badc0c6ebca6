"""Turns submitted compose files into deployments for the managers, and fetches followed Git repositories.

Files are parsed in a confined child process, and image tags are resolved to digests at their registries.
"""
