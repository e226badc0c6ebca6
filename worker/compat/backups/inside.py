"""Runs `worker.storage.backups.inside` for a daemon of the previous release."""

import sys

from worker.storage.backups.inside import main

if __name__ == "__main__":
    main(*sys.argv[1:])
