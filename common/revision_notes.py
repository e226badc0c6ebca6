"""Defines the beginnings of a `Revision.note` by which clients and managers recognize what created a revision."""

COMMIT_NOTE_PREFIX = "commit "  # followed by the followed repository's commit
ROLLBACK_NOTE_PREFIX = "rollback to "  # followed by the revision's number
