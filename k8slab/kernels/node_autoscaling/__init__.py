"""Kernels for the scheduling simulations of cluster-autoscaler and Karpenter."""
