"""Reports this node's description, health and resource usage."""
