"""Defines the label that marks a one-off command, which `shoal compose run` runs as a temporary job.

The job and its container both carry the label. An ATTACHED container starts only after a client has claimed it, so that no output
is lost. If that client disconnects, it gets the end of its input and keeps running. A DETACHED one runs like any job.
"""

ONE_OFF_LABEL = "shoal.one-off"
ATTACHED, DETACHED = "attached", "detached"
COPIES_FILES_LABEL = "shoal.one-off.copies-files"  # on a container whose client downloads files after it has exited
SALVAGE_LABEL = "shoal.one-off.salvage"  # on a container that stops with its client (common/model/salvage.py)
