"""Records the builds and deploys of stacks that follow a Git repository."""
