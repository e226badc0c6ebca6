"""Authenticates users through an OpenID Connect provider, using the authorization code flow with PKCE.

manager/signin/provider.py calls the provider, and manager/signin/idtoken.py validates the ID tokens that it returns.
"""
