"""Configure cluster-autoscaler and Karpenter from a dump."""
