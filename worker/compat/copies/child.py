"""Runs `worker.storage.replication.child` for a daemon of the previous release."""

import sys

from worker.storage.replication.child import main

if __name__ == "__main__":
    sys.exit(main())
