"""Questions about a real cluster: what a change would do, which nodes can be removed, and plans."""
