"""Real servers on the loopback interface, for the tests with the marker `servers`."""
