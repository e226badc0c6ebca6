"""Allocates subnets, endpoints and addresses."""
