"""The API, stored files and seeded results of release 0.1.0. See docs/contributing.md."""
