"""Records which checkout supplied a stack's settings and images."""
