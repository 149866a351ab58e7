"""Rules of cluster-autoscaler and Karpenter."""
