"""GPU fragmentation metrics and the figures of the FGD study."""
