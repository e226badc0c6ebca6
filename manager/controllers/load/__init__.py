"""Records the nodes, services and routes that are overloaded, from the usage history (manager/dispatcher/usage).

samples.py classifies the history, decision.py judges it, and controller.py stores only the start and the end of an overload, so
that a new leader continues where the last one stopped. manager/findings/load.py reports the records.
"""
