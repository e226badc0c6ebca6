"""Turns compose files into deployments for the managers, from submitted text or from a git repository (GitOps sync).

Files are parsed in a confined child process, and image tags are resolved to digests at their registries.
"""
