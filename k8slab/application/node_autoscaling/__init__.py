"""The cluster-autoscaler and Karpenter controllers, and the code that they share."""
