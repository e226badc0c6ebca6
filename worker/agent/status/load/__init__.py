"""Measures the load that the leader judges (manager/controllers/load). meter.py takes readings, and summary.py averages them."""
