"""Messages, endpoint paths and binary formats that the CLI, managers and workers exchange."""
