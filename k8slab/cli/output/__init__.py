"""What the commands print, and the folders that they write."""
