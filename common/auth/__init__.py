"""Authentication and authorization: the current caller, role permissions, redaction, tickets and node-to-node grants."""
