"""Implements the client side of `shoal up`, `plan` and `down`.

The client builds images and sends the whole project to the managers, which compute and apply a plan. The client then waits for
the services and shows their addresses and logs.
"""
