"""Inspects and copies the functions of users."""
