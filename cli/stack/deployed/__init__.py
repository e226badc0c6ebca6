"""Reads the deployed stack, and the node that receives the deploy."""
