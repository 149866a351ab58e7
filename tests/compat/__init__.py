"""The API, stored files and seeded results of releases f2a8bf1, b49626d and 3e35c30f."""
