"""Validates and normalizes API requests before they are committed.

manager/validation/admission.py is the pipeline for service specs. Some of its checks need only the spec
(common/validation/service.py), and others compare it with the cluster state (manager/validation/references.py).
manager/validation/confinement.py authorizes the changes of deploy users.
"""
