"""Translates a normalized compose project into API specs.

The package is pure: it reads no files or environment variables. common/composefile does that on the client. Throughout, `where`
is the path of the key being parsed, such as `services.web.ports[0]`, and is used in error messages.
"""
