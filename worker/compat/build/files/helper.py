"""Runs `worker.builder.files.helper` for a daemon of the previous release."""

import sys

from worker.builder.files.helper import main

if __name__ == "__main__":
    sys.exit(main())
