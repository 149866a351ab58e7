"""Which pods a label selector matches, and how many of them each topology domain holds."""
