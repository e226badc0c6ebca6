"""Runs `worker.storage.backups.inside` for a daemon from before 0.2.0."""

import sys

from worker.storage.backups.inside import main

if __name__ == "__main__":
    main(*sys.argv[1:])
