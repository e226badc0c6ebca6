"""Plans a stack's services, including those that were renamed or removed."""
