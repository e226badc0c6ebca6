"""Tests the data path between nodes for `shoal doctor`.

* manager/api/data_path/links.py selects the pairs of nodes and evaluates their reports.
* manager/api/data_path/runner.py queries the nodes.
* manager/api/data_path/findings.py names the likely cause of each failure.
* manager/findings/exposure.py reports unencrypted networks, and manager/api/data_path/encryption.py switches them.
"""
