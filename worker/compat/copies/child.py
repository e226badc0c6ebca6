"""Runs `worker.storage.replication.child` for a daemon from before 0.2.0."""

import sys

from worker.storage.replication.child import main

if __name__ == "__main__":
    sys.exit(main())
