"""Decides which images nodes need, and with which credentials they pull them."""
