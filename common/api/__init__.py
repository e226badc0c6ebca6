"""Building blocks for the HTTP API servers: request parsing, filters, responses, streaming, forwarding and metrics."""
