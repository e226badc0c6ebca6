"""Records the progress of deploys, and cleans up after stacks."""
