"""Declares the options of `run` and `create`, one module per topic, and builds the container create request.

Each topic module provides `options`, a decorator. If some options do not map directly to fields, it also provides `fill(params,
body)`.
"""
