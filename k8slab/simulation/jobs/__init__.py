"""Jobs in simulations: their table, the load factor, runs to completion and the compiled queue loop."""
