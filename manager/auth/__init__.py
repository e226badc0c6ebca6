"""Establishes who a caller is: `ca` issues node and user certificates, and `oidc` verifies single sign-on tokens."""
