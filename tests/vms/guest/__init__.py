"""Runs pytest on cgroup v2, whatever this machine has: `python -m tests.vms.guest PYTEST-ARGUMENT…`.

One emulated machine boots Debian 13's kernel with this machine's programs, the checkout and its bytecode. It has no network
device, and its writes go to a temporary disk.
"""
