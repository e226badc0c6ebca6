"""Supports the service commands: builds a ServiceSpec from options, resolves its references and waits for convergence."""
