"""Reproduction of the FGD study (Weng et al., USENIX ATC 2023)."""
