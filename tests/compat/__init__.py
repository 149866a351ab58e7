"""The API, stored files and seeded results of releases f2a8bf1 and b49626d. See docs/internals/contributing.md."""
