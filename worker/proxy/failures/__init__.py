"""Counts the failed requests of this node's routes. common/web/failing_requests.py describes how they are judged."""
