"""Contains the commands. Each parses its options, calls the API and prints the result. Shared code lives in sibling packages."""
