"""Obtains and renews TLS certificates for web routes with ACME (RFC 8555).

Only the leader contacts the CA. desired.py derives the desired certificates from the services' routes, grouping hostnames by domain to
stay within the CA's rate limits. controller.py records the certificates in the store and orders each one when it is due. Nodes receive
issued certificates with their assignments.

issuing.py commits each step before starting the next: the account key, the account URL, the order with its private key, and finally
the chain. A new leader therefore resumes a pending order instead of placing another. Keys and orders are stored encrypted.

Challenges use HTTP-01 by default. Every node can answer them without coordination, because the response depends only on the token and
the account key's thumbprint. If a DNS provider can publish a hostname's record, DNS-01 is used instead (dns01.py); wildcard names
require it. An order that waits for its records holds neither a thread nor a slot: each sync checks them once (dns_records.py,
dns_lookup.py), and dns_wait.py decides whether to validate. The records are tracked in the store until they are removed.

A certificate is renewed when the CA suggests (ARI, RFC 9773). Without a suggestion, it is renewed after two thirds of its lifetime, or
after half if it is short-lived. Failures are retried with exponential backoff. Hostnames that fail validation are split into a
separate certificate, so that they do not block the others. Changing the CA makes every certificate due. While a
certificate is failing, reachability.py probes its hostnames, and brings the retry forward when one starts to reach the cluster.
On a development node, deferral.py holds the first order back until then.

Each name from a route's `hostnames_from` has a certificate of its own, which manager/loops/listed_hostnames.py creates and deletes.
listed_probes.py checks the name's DNS, and listed_orders.py orders it.

A certificate that no route uses is not renewed. It is deleted once it has expired and `find_references` finds no rollback that
needs it (manager/state/web/web_certificates.py).
"""
