"""Provides the client that a manager uses to reach the leader and the worker sessions held by other managers."""
