"""Runs the lab's command line: `python -m examples.lab`."""

import sys

from examples.lab.commands import main

sys.exit(main())
