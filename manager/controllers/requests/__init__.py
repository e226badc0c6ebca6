"""Records the routes whose requests mostly fail. common/web/failing_requests.py describes the protocol."""
