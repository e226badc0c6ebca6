"""String utilities: regular expressions, image references, spelling suggestions, random names and human-readable sizes."""
