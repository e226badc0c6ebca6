"""Facts about the local machine and its containers: required packages, kernel limits, subordinate IDs, capabilities and stats."""
