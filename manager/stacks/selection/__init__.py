"""Decides which of a stack's services a command with compose files covers, from a record of the files that declare each."""
