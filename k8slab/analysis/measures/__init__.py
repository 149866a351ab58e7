"""Optional reporters for response times, energy and traffic. They read a run through its public API only."""
