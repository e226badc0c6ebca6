"""Plans a stack's networks."""
