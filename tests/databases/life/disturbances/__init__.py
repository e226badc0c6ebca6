"""Disturbs one to four lab servers, and checks that Shoal neither causes an outage nor lets one last.

Each step applies one disturbance (faults.py) to a healthy cluster with default settings (site.py). The oracle (oracle.py) then
compares the result with doing nothing. Its only exceptions are those of tests/harness/stop_exceptions.py. While a server is silent,
it also checks how soon the stateless services are back, and what `shoal status` reports (deadlines.py). Afterward, it
checks the data, and that tasks which must not overlap did not (consistency.py).
"""
