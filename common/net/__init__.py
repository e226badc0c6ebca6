"""Low-level networking: address parsing, TCP keepalive, TLS trust, HTTP client helpers and peer addresses."""
