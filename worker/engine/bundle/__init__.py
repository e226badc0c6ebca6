"""Builds the OCI bundle for a container start from the container's record.

worker/engine/bundle/preparation.py drives the steps. The other modules produce the parts of config.json: process, limits, mounts
and user namespace.
"""
