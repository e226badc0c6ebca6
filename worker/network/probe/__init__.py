"""Exchanges test packets with other nodes for `shoal doctor`. The manager's side is manager/api/data_path/."""
