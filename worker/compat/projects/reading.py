"""Runs `worker.api.projects.reading` for a daemon from before 0.2.0."""

import sys

from worker.api.projects.reading import main

if __name__ == "__main__":
    sys.exit(main())
