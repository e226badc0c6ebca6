"""Authenticates users through an OpenID Connect provider, using the authorization code flow with PKCE.

manager/auth/oidc/provider.py calls the provider, and manager/auth/oidc/idtoken.py validates the ID tokens that it returns.
"""
