"""Names the target of a command, prints the findings and asks for confirmation."""
