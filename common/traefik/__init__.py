"""Translates the labels of Traefik 2 and 3 (Docker and Swarm providers) into routes, so that existing compose files keep working.

Translation fails closed: a router that may restrict access in an unsupported way produces no route, and the requests it would
match are blocked.
"""
