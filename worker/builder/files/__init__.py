"""File operations of a build: hashing, copying, unpacking and mirroring.

This code blocks, so it runs in helper processes. worker/builder/files/helper.py is their entry point.
"""
