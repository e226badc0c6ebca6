"""Runs `worker.builder.files.helper` for a daemon from before 0.2.0."""

import sys

from worker.builder.files.helper import main

if __name__ == "__main__":
    sys.exit(main())
