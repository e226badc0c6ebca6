"""Runs random sequences of edits and Compose commands on Docker Engine and on Shoal, and compares the results.

`generate` turns a seed into steps. `runner` performs each step on all `targets`, and `mismatches` compares what it then observes
on each node with Docker. A mismatch fails the sequence unless the table in `differences` accepts it.
"""
