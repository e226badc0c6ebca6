"""Runs `worker.api.projects.reading` for a daemon of the previous release."""

import sys

from worker.api.projects.reading import main

if __name__ == "__main__":
    sys.exit(main())
