"""Programs the networking of services, and drains connections."""
