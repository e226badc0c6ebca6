"""Tests crash consistency of the image store by repeatedly sending SIGKILL to the daemon during image operations.

tests/kills/workload.py defines the operations, tests/kills/fsck.py checks the files, and tests/kills/run.py combines them. See
`python -m tests.kills --help`.
"""
